package upstream

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/protocol/databaseid"
	"github.com/queengate/queengate/internal/protocol/lineage"
)

// Health thresholds; see docs/design/gateway.md.
const (
	// Consecutive probe results needed to mark a broker down or up.
	unhealthyThreshold = 2
	healthyThreshold   = 3
	// Consecutive lost responses that eject a broker even though its probes pass.
	ejectionThreshold = 3
	// The ejection time doubles up to longestEjection and resets after that long without an ejection.
	firstEjection   = 5 * time.Second
	longestEjection = time.Minute
)

// Health is a set of broker health flags, which requests read without locking.
type Health uint32

// Health flags.
const (
	Live     Health = 1 << iota // the process responds and can accept pushes
	Ready                       // its database is reachable
	Draining                    // it is shutting down
	Ejected                     // it recently lost responses
)

func (s Health) inService() bool { return s&(Live|Draining|Ejected) == Live }

// probe identifies a periodic health check.
type probe uint8

const (
	livez probe = iota
	readyz
	probes
)

// streak derives an up or down state from consecutive probe results.
type streak struct {
	up    bool
	count int // consecutive results that disagree with up
}

func (s *streak) note(ok bool) {
	if ok == s.up {
		s.count = 0
		return
	}
	s.count++
	if s.up && s.count >= unhealthyThreshold || !s.up && s.count >= healthyThreshold {
		s.up, s.count = ok, 0
	}
}

// Broker is one member of a Pool. Safe for concurrent use.
type Broker struct {
	Pool       *Pool
	Address    string // host:port, or the path of a socket
	Host       string // value of the Host header
	dialer     *dialer
	seed       uint64
	conns      connPool
	probeConns connPool

	session          atomic.Pointer[multiplex.Session] // nil without a multiplexed connection
	streams          connPool
	multiplexOffered chan struct{} // signaled by probes; capacity 1

	flags       atomic.Uint32         // Health
	recoveredAt atomic.Int64          // start of slow start in Unix nanoseconds; 0 once it is over
	losses      atomic.Int32          // consecutive lost responses
	rejection   atomic.Pointer[error] // see Rejection
	fault       atomic.Value          // see DatabaseFault

	ejectionsTotal atomic.Int64
	lossesTotal    atomic.Int64

	probeNow   [probes]chan struct{} // wake the probers after a fault; capacity 1
	stopProbes func()

	// mu guards what follows and orders the changes of flags.
	mu           sync.Mutex
	faults       int // counts changes detected by requests; each invalidates probes in flight
	streaks      [probes]streak
	draining     bool
	ejectedUntil time.Time
	ejections    int // backoff exponent
}

// newBroker returns a broker that starts healthy, so the gateway can serve before the first probe.
func newBroker(p *Pool, address string) *Broker {
	b := &Broker{Pool: p, Address: address, Host: hostOf(address), seed: xxhash.Sum64String(address), stopProbes: func() {}}
	b.multiplexOffered = make(chan struct{}, 1)
	b.probeConns.max = int(probes) + 1
	for i := range b.probeNow {
		b.probeNow[i] = make(chan struct{}, 1)
		b.streaks[i].up = true
	}
	b.flags.Store(uint32(Live | Ready))
	return b
}

// Is reports whether all the given flags are set.
func (b *Broker) Is(all Health) bool { return Health(b.flags.Load())&all == all }

// Available reports whether the broker accepts new requests with the given need.
func (b *Broker) Available(n Need) bool {
	s := Health(b.flags.Load())
	return s.inService() && (n == NeedLive || s&Ready != 0)
}

// admits reports whether slow start has reached the key with this score. All gateways admit keys in the same order.
func (b *Broker) admits(score uint64, now time.Time) bool {
	at := b.recoveredAt.Load()
	if at == 0 {
		return true
	}
	part := float64(now.UnixNano()-at) / float64(b.Pool.slowStart)
	if part >= 1 {
		b.recoveredAt.CompareAndSwap(at, 0)
		return true
	}
	return float64(mix(score)>>32) < part*math.MaxUint32
}

// recordResponse resets the loss count and detects draining and key rejection, a broker's only reason for a 401.
func (b *Broker) recordResponse(resp *Response) {
	if b.losses.Load() != 0 {
		b.losses.Store(0)
	}
	if resp.draining() && !b.Is(Draining) {
		b.markDraining()
	}
	switch {
	case resp.Status() == fasthttp.StatusUnauthorized:
		why := fmt.Errorf("broker %s refuses this gateway's token: %s", b.Address, b.rejectionCause(resp))
		if b.rejection.Swap(&why) == nil {
			b.Pool.log.Warn("broker rejects the gateway's key", "cell", b.Pool.Cell, "broker", b.Address, "err", why)
		}
	case b.rejection.Load() != nil && b.rejection.Swap(nil) != nil:
		b.Pool.log.Info("broker accepts the gateway's key", "cell", b.Pool.Cell, "broker", b.Address)
	}
}

// rejectionCause explains a 401. A broker names a mismatch of broker.cell, of its database or of the control database itself.
func (b *Broker) rejectionCause(resp *Response) string {
	var body struct{ Error string }
	_ = json.Unmarshal(resp.Peek(), &body) // any other body names no cause
	if strings.Contains(body.Error, "broker.cell") || databaseid.IsRefusal(body.Error) || body.Error == lineage.Refusal {
		return body.Error
	}
	return fmt.Sprintf("check that broker.cell_keys has the gateway's public key, that broker.cell is %q, and that the clocks agree", b.Pool.Cell)
}

// markDraining records that the broker is shutting down.
func (b *Broker) markDraining() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.faults++
	b.draining, b.streaks[readyz] = true, streak{}
	b.publishLocked(time.Now())
}

// recordDialFailure marks the broker down until its probes pass, unless fewer than half of the pool would remain.
func (b *Broker) recordDialFailure() {
	b.Pool.ejecting.Lock()
	if b.Pool.canEject(b) {
		b.mu.Lock()
		b.faults++
		if b.Is(Live) {
			b.ejectionsTotal.Add(1)
		}
		b.streaks = [probes]streak{}
		b.publishLocked(time.Now())
		b.mu.Unlock()
	}
	b.Pool.ejecting.Unlock()
	b.triggerProbes()
}

// recordLoss counts a lost response. Several in a row eject the broker, unless fewer than half of the pool would remain.
func (b *Broker) recordLoss() {
	b.lossesTotal.Add(1)
	if b.losses.Add(1) >= ejectionThreshold {
		b.Pool.ejecting.Lock()
		if b.Pool.canEject(b) {
			b.eject(time.Now())
		}
		b.Pool.ejecting.Unlock()
	}
	b.triggerProbes()
}

func (b *Broker) eject(now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Before(b.ejectedUntil) {
		return
	}
	if now.Sub(b.ejectedUntil) > longestEjection {
		b.ejections = 0
	}
	b.ejectedUntil = now.Add(min(firstEjection<<b.ejections, longestEjection))
	b.ejections = min(b.ejections+1, 8)
	b.ejectionsTotal.Add(1)
	b.losses.Store(0)
	b.publishLocked(now)
}

// triggerProbes schedules both probes immediately.
func (b *Broker) triggerProbes() {
	for _, c := range b.probeNow {
		select {
		case c <- struct{}{}:
		default: // a wake is pending already
		}
	}
}

func (b *Broker) faultCount() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.faults
}

// probeResult is the outcome of a probe. If neither responded nor unresponsive is set, the failure was local.
type probeResult struct {
	responded    bool
	unresponsive bool // the broker caused the failure
	ok           bool // 2xx
	draining     bool
}

// recordProbe applies a result unless the fault count has changed from seen since the probe began. It reports whether
// the broker is steadily up; if not, the next probe should run sooner.
func (b *Broker) recordProbe(which probe, v probeResult, seen int, now time.Time) (steady bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.faults != seen {
		return false
	}
	s := &b.streaks[which]
	wasUp := s.up
	if which == readyz && v.draining {
		*s = streak{}
	} else {
		s.note(v.ok)
	}
	if which == livez && s.up && !wasUp && now.Before(b.ejectedUntil) {
		b.ejectedUntil = now // the responses were lost because the broker was down, and the probes have seen it return
	}
	if v.responded {
		b.draining = v.draining
	}
	b.publishLocked(now)
	// A broker that responds at all may still finish its requests, so abort them only if it does not.
	if which == livez && v.unresponsive && !s.up {
		b.conns.abortBusy()
		b.streams.abortBusy()
	}
	return s.up && s.count == 0
}

// publishLocked recomputes the health flags and acts on any change.
func (b *Broker) publishLocked(now time.Time) {
	var next Health
	set := func(flag Health, on bool) {
		if on {
			next |= flag
		}
	}
	set(Live, b.streaks[livez].up)
	set(Ready, b.streaks[livez].up && b.streaks[readyz].up)
	set(Draining, b.draining)
	set(Ejected, now.Before(b.ejectedUntil))
	was := Health(b.flags.Load())
	if was == next {
		return
	}
	if next.inService() && !was.inService() && b.Pool.slowStart > 0 {
		b.recoveredAt.Store(now.UnixNano())
	}
	b.flags.Store(uint32(next))
	if was.inService() && !next.inService() && next&Draining == 0 {
		b.Pool.onBrokerLost()
	}
	if !next.inService() {
		b.conns.closeIdle() // the broker could close them at any time
		b.streams.closeIdle()
	}
	b.Pool.log.Info("broker health changed", "cell", b.Pool.Cell, "broker", b.Address, "live", next&Live != 0, "ready", next&Ready != 0,
		"draining", next&Draining != 0, "ejected", next&Ejected != 0)
	b.Pool.changed()
}

// closeConns closes a removed broker's connections. Busy ones close when their requests finish.
func (b *Broker) closeConns() {
	b.conns.closeAll()
	b.streams.closeAll()
	b.probeConns.closeAll()
}

// State summarizes the broker's health in one word. It waits for a health update in progress.
func (b *Broker) State() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch s := Health(b.flags.Load()); {
	case s&Live == 0:
		return "out"
	case s&Draining != 0:
		return "draining"
	case s&Ejected != 0:
		return "ejected"
	case s&Ready == 0:
		return "live"
	}
	return "ready"
}

// recordError updates the broker's health after a failed request.
func (b *Broker) recordError(progress Progress, err error) {
	switch {
	case progress == Unsent && unreachable(err):
		b.recordDialFailure()
	case progress != Unsent && closedByPeer(err):
		b.recordLoss()
	}
}

// RejectsKey reports whether the broker's last response to a signed request was 401.
func (b *Broker) RejectsKey() bool { return b.rejection.Load() != nil }

// Rejection returns the cause of that 401, or nil.
func (b *Broker) Rejection() error {
	if why := b.rejection.Load(); why != nil {
		return *why
	}
	return nil
}

// Ejections returns how often failed requests took the broker out of service.
func (b *Broker) Ejections() int64 { return b.ejectionsTotal.Load() }

// Losses returns the total number of lost responses.
func (b *Broker) Losses() int64 { return b.lossesTotal.Load() }

// IdleConns returns the number of idle connections, excluding those for probes.
func (b *Broker) IdleConns() int { return b.conns.idleCount() }
