package quota

import (
	"time"

	"github.com/queengate/queengate/quota/internal/limit"
)

// redisVerdict is Redis's decision on a request. It overrides the account, which knows only this gateway's slots and
// names.
type redisVerdict struct {
	mask, over uint16 // limits checked and exceeded; see limitSpec.redisBit

	parked     int64 // slots taken in the fleet
	untilSlot  time.Duration
	queues     int // existing
	newQueues  int // and those the request adds
	partitions int // of the fullest queue it touches, with the new ones
	growsTo    int // of the fullest that grows; 0: none does
}

// asked reports whether Redis has decided the limit.
func (t *redisVerdict) asked(l limitID) bool { return t != nil && t.mask&specs[l].redisBit != 0 }

// correct replaces a local result with Redis's, if Redis checked the limit.
func (t *redisVerdict) correct(l limitID, s checkResult) checkResult {
	switch {
	case !t.asked(l):
		return s
	case t.over&specs[l].redisBit != 0:
		return over
	case s == over:
		return fits
	}
	return s
}

// count replaces this gateway's name counts with the fleet's.
func (t *redisVerdict) count(s *limit.CountChange) {
	if t.asked(limitQueues) {
		s.Queues, s.NewQueues = t.queues, t.newQueues
	}
	if t.asked(limitPartitions) {
		s.Partitions = max(s.Partitions, t.partitions)
		s.Grows, s.GrowsTo = t.growsTo > 0, t.growsTo
	}
}

// park counts the request's own slot.
func (t *redisVerdict) park() {
	if t.asked(limitParked) {
		t.parked++
	}
}
