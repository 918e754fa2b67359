package quota

import (
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
)

// Levels is what a cluster has used and may still use, for operators. Rates and counts that the plan does not limit
// are nil.
type Levels struct {
	Requests       *BucketLevel `json:"requests"`
	Messages       *BucketLevel `json:"messages"`
	Delivery       *BucketLevel `json:"delivery"` // nil too when deliveries share the message rate
	Parked         int          `json:"parked"`
	Queues         *int         `json:"queues"` // nil: unknown or not counted
	FullestQueue   *int         `json:"fullestQueue"`
	RetainedBytes  int64        `json:"retainedBytes"` // measured plus stored since
	ReservedBytes  int64        `json:"reservedBytes"` // of requests in flight
	MeasuredAt     *time.Time   `json:"measuredAt"`
	StorageBlocked bool         `json:"storageBlocked"`
	MonthMessages  int64        `json:"monthMessages"`
	Open           int          `json:"open"` // admitted requests not yet ended
}

// BucketLevel is the state of a rate.
type BucketLevel struct {
	PerSecond float64 `json:"perSecond"`
	Burst     float64 `json:"burst"`
	Level     float64 `json:"level"`    // negative: debt
	Promised  float64 `json:"promised"` // tokens that refused callers wait for
}

// Snapshot returns the levels of a cluster as of now. FullestQueue counts named partitions.
func (g *Gate) Snapshot(c *plans.Cluster, now time.Time) Levels {
	l := g.open(c, g.at(now))
	defer l.mu.Unlock()
	acc := &l.acc
	acc.refill(g.at(now))
	acc.month.Roll(now, acc.limits.Zone)
	s := Levels{
		Parked: len(acc.parked), RetainedBytes: acc.storage.Settled(), ReservedBytes: acc.storage.Reserved,
		StorageBlocked: acc.storage.Blocked, MonthMessages: acc.month.Others + acc.month.Own, Open: acc.open,
	}
	s.Requests, s.Messages, s.Delivery = acc.level(limitRequests), acc.level(limitMessages), acc.level(limitDelivery)
	if !acc.storage.Computed.IsZero() {
		s.MeasuredAt = new(acc.storage.Computed)
	}
	if acc.live[limitQueues] && acc.names.QueuesKnown {
		s.Queues = new(len(acc.names.Queues))
	}
	if acc.live[limitPartitions] && acc.names.PartitionsKnown {
		s.FullestQueue = new(int)
		for _, names := range acc.names.Queues {
			*s.FullestQueue = max(*s.FullestQueue, len(names.Partitions))
		}
	}
	return s
}

// level returns the state of a cluster's rate, or nil if it is unlimited or off.
func (acc *account) level(i limitID) *BucketLevel {
	if !acc.live[i] {
		return nil
	}
	b := &acc.buckets[i]
	return &BucketLevel{
		PerSecond: limit.Tokens(b.Rate), Burst: limit.Tokens(b.Capacity), Level: limit.Tokens(b.Level), Promised: limit.Tokens(b.Backlog.Left(b)),
	}
}
