package limit

import "time"

// Leases: tokens that a gateway has taken from Redis ahead of need and spends by itself. Redis has debited them, and
// refills only to the burst less what is leased out, so the fleet never admits more than burst + rate x time.
const (
	// LeaseLife is how long a gateway may spend a lease after requesting it. Redis counts it as outstanding for twice as
	// long, so the gateway always stops first.
	LeaseLife = time.Second

	// LeaseIdle is how long a lease may lie unused before it is returned.
	LeaseIdle = 200 * time.Millisecond

	// LeaseFrom is the number of decisions per second, for one cluster on one gateway, from which leases are used.
	LeaseFrom = 50

	// leaseSlice is the period of demand that one lease covers.
	leaseSlice = 50 * time.Millisecond

	// demandWindow is the period over which demand is measured.
	demandWindow = 200 * time.Millisecond
)

// Lease holds the tokens taken in advance from one bucket in Redis.
type Lease struct {
	Left    int64 // millionths of a token
	Expires int64 // on the limiter's clock
	Spent   int64 // in the demand window
	Demand  int64 // millionths per second, of the last window
}

// Holds reports whether the lease covers n tokens at time t.
func (l *Lease) Holds(n, t int64) bool { return l.Left >= n && t < l.Expires }

// Expire drops the tokens of an expired lease. Redis writes them off by itself.
func (l *Lease) Expire(t int64) {
	if t >= l.Expires {
		l.Left = 0
	}
}

// TargetSize returns the target size of a lease: the demand or the rate over leaseSlice, whichever is less, and at most a
// small part of the burst, so that gateways do not starve each other.
func (l *Lease) TargetSize(rate, burst, gateways int64) int64 {
	moment := func(perSecond int64) int64 { return perSecond / int64(time.Second/leaseSlice) }
	return min(moment(l.Demand), moment(rate), burst/(4*gateways))
}

// DecisionRate counts decisions of a cluster on this gateway.
type DecisionRate struct {
	since     int64
	Count     int64
	PerSecond int64 // of the last window
}

// Roll starts a new window if the current one is over, and returns the length of the one that ended, or zero.
func (m *DecisionRate) Roll(t int64) (elapsed int64) {
	if elapsed = t - m.since; elapsed < demandWindow.Nanoseconds() {
		return 0
	}
	m.PerSecond, m.since, m.Count = ratePerSecond(m.Count, elapsed), t, 0
	return elapsed
}

// MeasureDemand ends a demand window of the given length.
func (l *Lease) MeasureDemand(elapsed int64) { l.Demand, l.Spent = ratePerSecond(l.Spent, elapsed), 0 }

func ratePerSecond(n, elapsed int64) int64 {
	return int64(float64(n) * float64(Second) / float64(elapsed))
}
