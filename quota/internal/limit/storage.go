package limit

import "time"

// A block set by a measurement at the cap is released at releasePercent of the cap, so that it does not flap. An
// estimate may count pushes twice, so it refuses only while it is at the cap, and never sets the block. A plan change
// ignores the hysteresis.
const releasePercent = 90

// depositsKept bounds the history of stored bytes. Beyond it the oldest slot is merged into the next, which errs towards
// counting too much.
const depositsKept = 1024

// depositSlot is the time resolution of that history. Bytes stored in the slot of a measurement count twice until the
// next one.
const depositSlot = 10 * time.Millisecond

// MeasurementLag is how much older another gateway's measurement may be than this one's: the usage interval and a second.
const MeasurementLag = 6 * time.Second

func slotOf(t time.Time) int64 { return t.UnixNano() / int64(depositSlot) }

// Deposit is the bytes stored in the slot that ends at until.
type Deposit struct{ until, bytes int64 }

// Storage estimates a cluster's retained bytes: the last measurement, plus bytes stored since, plus requests in flight.
// Stored bytes are dropped by timestamp, not when the measured value changes, because pushes and expiry can cancel out.
//
// While Mirrored is set, Redis keeps the estimate. Others is then its last figure without this gateway's reservation.
type Storage struct {
	measured int64
	Computed time.Time // of the measure; zero: none yet
	Recent   []Deposit // oldest first
	since    int64     // sum of Recent after the measurement
	before   int64     // and of the rest, which reaches MeasurementLag further back
	Reserved int64     // admitted, not yet ended

	Blocked    bool
	BlockLimit int64 // the cap that Blocked refers to

	Mirrored     bool
	Others       int64
	Unreported   int64    // stored, but not yet reported to Redis
	Stored       Timeline // when those bytes were stored, on the limiter's clock
	Least        int64    // lower bound to report to Redis after an outage; 0: none
	PendingBlock bool     // a block to report to Redis after an outage
}

// Settled returns the estimate without this gateway's requests in flight.
func (s *Storage) Settled() int64 {
	if s.Mirrored {
		return s.Others + s.Unreported
	}
	return s.measured + s.since
}

// Total returns the estimate with requests in flight. In degraded mode it assumes that each of parts gateways adds as
// much as this one. That includes what this one added just before its measurement: the others may still be using their share
// of an older one.
func (s *Storage) Total(parts int64) int64 {
	if s.Mirrored {
		return s.Settled() + s.Reserved
	}
	return s.measured + (parts-1)*s.before + parts*(s.since+s.Reserved)
}

// Full reports whether a push must be refused: by the estimate of this moment, or because a measure set the block.
func (s *Storage) Full(cap, parts int64) bool { return s.Blocked || s.Total(parts) >= cap }

// RecentMeasurement returns the last measurement and its age, unless there is none or the next one is overdue.
func (s *Storage) RecentMeasurement(now time.Time) (bytes int64, age time.Duration, ok bool) {
	age = now.Sub(s.Computed)
	return s.measured, age, age >= 0 && age <= MeasurementLag
}

// Mirror hands the estimate to Redis at time t. Redis may be stale, so the local estimate is a lower bound until the
// next measurement.
func (s *Storage) Mirror(t int64) {
	s.Least, s.PendingBlock = s.Settled(), s.Blocked
	s.Unreported, s.Others = s.since, s.measured
	s.Stored.Add(s.since, t)
	s.Mirrored, s.Recent, s.since, s.before = true, nil, 0, 0
}

// Detach takes the estimate back from Redis: its last figure plus the unreported bytes.
func (s *Storage) Detach(now time.Time) {
	unreported := s.Unreported
	s.measured, s.Computed = s.Others, time.Time{}
	s.Mirrored, s.Unreported, s.Stored = false, 0, Timeline{}
	s.Store(unreported, now, 0)
}

// UpdateBlock sets or releases the block under a cap, where nil is unlimited. With block it sets the block even below the cap.
func (s *Storage) UpdateBlock(cap *int64, block bool) {
	if cap == nil {
		s.Blocked = false
		return
	}
	edited := s.BlockLimit != *cap
	s.BlockLimit = *cap
	switch {
	case s.Mirrored: // Redis decides
	case block || s.measured >= *cap && !s.Computed.IsZero(): // after Detach, measured is Redis's estimate
		s.Blocked = true
	case edited || s.Settled() <= ReleaseLevel(*cap):
		s.Blocked = false
	}
}

// ReleaseLevel is the level at which a block ends, without overflow for any cap.
func ReleaseLevel(cap int64) int64 { return cap/100*releasePercent + cap%100*releasePercent/100 }

// Store adds bytes that a broker acknowledged at now, which is t on the limiter's clock. They may have been committed a little earlier,
// and a measure in between then counts them twice until the next one.
func (s *Storage) Store(bytes int64, now time.Time, t int64) {
	if bytes <= 0 {
		return
	}
	if s.Mirrored {
		s.Unreported += bytes
		s.Stored.Add(bytes, t)
		return
	}
	s.since += bytes
	until := slotOf(now) + 1
	if n := len(s.Recent); n > 0 && s.Recent[n-1].until >= until {
		s.Recent[n-1].bytes += bytes
		return
	}
	if len(s.Recent) == depositsKept {
		s.Recent[1].bytes += s.Recent[0].bytes
		s.Recent = append(s.Recent[:0], s.Recent[1:]...)
	}
	s.Recent = append(s.Recent, Deposit{until, bytes})
}

// Measure takes a broker's figure. An older one than the last, which another broker may send, is ignored.
func (s *Storage) Measure(retained int64, computed time.Time) bool {
	if !computed.After(s.Computed) {
		return false
	}
	s.measured, s.Computed = max(0, retained), computed
	kept := s.Recent[:0]
	s.since, s.before = 0, 0
	for _, d := range s.Recent {
		switch {
		case d.until > slotOf(computed):
			s.since += d.bytes
		case d.until > slotOf(computed.Add(-MeasurementLag)):
			s.before += d.bytes
		default:
			continue
		}
		kept = append(kept, d)
	}
	s.Recent = kept
	return true
}
