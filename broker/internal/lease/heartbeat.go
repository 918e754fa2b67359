package lease

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// HeartbeatInterval is the time between two heartbeats of a broker.
	HeartbeatInterval = 2 * time.Second
	// maxHeartbeatAge is the age from which a statement about leases needs a new heartbeat first.
	maxHeartbeatAge = 3 * time.Second
	// minOutage is how long all brokers' heartbeats must be missing to count as an outage.
	minOutage = 5 * time.Second
	// maxOutage is how long a full disk or missing gateways keep leases from ending. The SDKs wait no longer.
	maxOutage = 10 * time.Minute
)

// Heartbeat records in the database that a broker can write to it. The first heartbeat after an outage of the cell extends the
// leases: docs/design/delivery.md. It is safe for concurrent use.
type Heartbeat struct {
	Log      *slog.Logger
	Outages  prometheus.Counter
	DiskFull func() bool
	// BehindGateways makes the time before the broker's start count as an outage, because gateways keep workers waiting meanwhile.
	// Otherwise the workers may have stopped with the broker, and a program that always runs briefly would never see a lease end.
	BehindGateways bool
	Contact        Contact

	tried     atomic.Bool
	fullSince atomic.Pointer[time.Time]
	last      atomic.Pointer[heartbeatTimes]
}

type heartbeatTimes struct {
	sent    time.Time // on the local clock
	written time.Time // on the database's clock
}

// Suspended reports whether to skip the regular heartbeat, because no worker can renew a lease through this broker.
func (h *Heartbeat) Suspended() bool { return h.BehindGateways && h.Contact.Lost(time.Now()) }

// Stale reports whether an outage may have passed since the last heartbeat.
func (h *Heartbeat) Stale() bool {
	last := h.last.Load()
	return last == nil || time.Since(last.sent) > maxHeartbeatAge
}

// ClaimDeadline returns the argument of queen.before_deadline.
func (h *Heartbeat) ClaimDeadline() int64 {
	last := h.last.Load()
	if last == nil {
		return 0
	}
	return last.written.Add(minOutage).UnixMilli()
}

// HeartbeatCall has the arguments of queen.write_heartbeat.
type HeartbeatCall struct {
	MinOutage time.Duration
	Extend    *bool
	DiskFull  bool
}

// HeartbeatResult has its results.
type HeartbeatResult struct {
	Written           *time.Time
	Outage            time.Duration
	Extended, Skipped int64
}

// Write writes one heartbeat with write.
func (h *Heartbeat) Write(write func(HeartbeatCall) (HeartbeatResult, error)) error {
	defer h.tried.Store(true)
	previous, sent := h.last.Load(), time.Now()
	call := HeartbeatCall{MinOutage: minOutage, DiskFull: h.diskRecentlyFilled()}
	r, err := write(call)
	if err == nil && r.Written == nil {
		call.Extend = new(h.confirmsOutage(previous))
		r, err = write(call)
	}
	if err != nil {
		return err
	}
	h.last.Store(&heartbeatTimes{sent, *r.Written})
	if r.Outage == 0 {
		return nil
	}
	h.Outages.Inc()
	if r.Extended > 0 {
		h.Log.Warn("extended leases after an outage of the cell", "outage_ms", r.Outage.Milliseconds(), "leases", r.Extended)
	}
	if r.Skipped > 0 {
		h.Log.Warn("cannot extend some leases after an outage; their messages may be delivered again", "cursors", r.Skipped)
	}
	return nil
}

// confirmsOutage reports whether a gap that the database has just reported is an outage, and not a jump of its clock. That cannot be
// decided before the report, because the outage may begin while a heartbeat is in flight.
func (h *Heartbeat) confirmsOutage(previous *heartbeatTimes) bool {
	if previous == nil {
		return h.BehindGateways || h.tried.Load()
	}
	return time.Since(previous.sent) > minOutage
}

// diskRecentlyFilled reports whether the disk is full, and has been for less than maxOutage.
func (h *Heartbeat) diskRecentlyFilled() bool {
	if !h.DiskFull() {
		h.fullSince.Store(nil)
		return false
	}
	since := h.fullSince.Load()
	if since == nil {
		h.fullSince.Store(new(time.Now()))
	}
	return since == nil || time.Since(*since) < maxOutage
}
