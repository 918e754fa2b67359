package limit

import "time"

// TimelineTick is the resolution of a Timeline.
const TimelineTick = 50 * time.Millisecond

// Timeline records amounts that Redis learns of late, oldest first. The amounts of one tick have the time of the last.
type Timeline struct {
	earlier []int64 // at and sum of each earlier tick
	at, sum int64   // of the last tick; its sum includes the earlier ones
}

// Add records an amount at time t.
func (l *Timeline) Add(amount, t int64) {
	if l.sum == 0 {
		l.at = t
	} else if l.at/int64(TimelineTick) < t/int64(TimelineTick) {
		l.earlier = append(l.earlier, l.at, l.sum)
	}
	l.at, l.sum = max(l.at, t), l.sum+amount
}

// Take empties the timeline. It returns two numbers for each tick: its age at time t in microseconds, and the sum of the amounts so far.
// No age is negative, even if the caller read its clock before the last amount was added.
func (l *Timeline) Take(t int64) (pairs []int64) {
	if l.sum > 0 {
		pairs = append(l.earlier, l.at, l.sum)
	}
	for i := 0; i < len(pairs); i += 2 {
		pairs[i] = time.Duration(max(t, l.at) - pairs[i]).Microseconds()
	}
	*l = Timeline{earlier: make([]int64, 0, len(pairs))} // the next one is probably as long
	return pairs
}
