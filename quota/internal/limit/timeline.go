package limit

import "time"

// TimelineTick is the resolution of a Timeline.
const TimelineTick = 50 * time.Millisecond

// Timeline records amounts that Redis learns of late, oldest first. The amounts of one tick have the time of the last.
type Timeline []struct{ amount, at int64 }

// Add records an amount at time t.
func (l *Timeline) Add(amount, t int64) {
	if n := len(*l); n == 0 || (*l)[n-1].at/int64(TimelineTick) < t/int64(TimelineTick) {
		*l = append(*l, struct{ amount, at int64 }{0, t})
	}
	last := &(*l)[len(*l)-1]
	last.amount, last.at = last.amount+amount, max(last.at, t)
}

// Take empties the timeline. It returns two numbers for each tick: its age at time t in microseconds, and the sum of the amounts so far.
func (l *Timeline) Take(t int64) []int64 {
	pairs := make([]int64, 0, 2*len(*l))
	var sum int64
	for _, tick := range *l {
		sum += tick.amount
		pairs = append(pairs, time.Duration(t-tick.at).Microseconds(), sum)
	}
	*l = make(Timeline, 0, len(*l)) // the next one is probably as long
	return pairs
}
