package quota

import (
	"context"
	_ "embed"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

// refusalRetention is how long a cluster's refusal counts are kept after its last refusal.
const refusalRetention = 24 * time.Hour

// refusalFlushes bounds the clusters per shard whose counts go to Redis in one round, so that decisions do not queue
// behind them.
const refusalFlushes = 4

var (
	//go:embed refusals.lua
	refusalsText   string
	refusalsScript = newScript(refusalsText)
)

// Refusals counts the requests that exceeded one limit. A cluster's counts restart after 24 hours without any.
type Refusals struct {
	Count int64
	Last  time.Time // zero when Count is
}

// refusalCount is the stored form of Refusals.
type refusalCount struct {
	count  int64
	unsent int64 // part of count that has not been sent to Redis
	last   int64 // Unix milliseconds
}

func (c refusalCount) public() Refusals {
	if c.count == 0 {
		return Refusals{}
	}
	return Refusals{c.count, time.UnixMilli(c.last)}
}

// refusalCounts are the counts of one cluster.
type refusalCounts struct {
	by     [limitCount][len(modeNames)]refusalCount
	last   time.Time
	unsent bool
}

// refusalLog holds the counts of a shard's clusters. They outlive the ledgers, which are dropped after minutes.
// Safe for concurrent use.
type refusalLog struct {
	mu       sync.Mutex
	clusters map[uuid.UUID]*refusalCounts
}

func (r *refusalLog) add(id uuid.UUID, l limit, mode plans.Mode, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	counts := r.clusters[id]
	if counts == nil {
		if r.clusters == nil {
			r.clusters = map[uuid.UUID]*refusalCounts{}
		}
		counts = new(refusalCounts)
		r.clusters[id] = counts
	}
	c := &counts.by[l][mode]
	*c = refusalCount{c.count + 1, c.unsent + 1, max(c.last, now.UnixMilli())}
	counts.last, counts.unsent = now, true
}

func (r *refusalLog) of(id uuid.UUID) refusalCounts {
	r.mu.Lock()
	defer r.mu.Unlock()
	if counts := r.clusters[id]; counts != nil {
		return *counts
	}
	return refusalCounts{}
}

func (r *refusalLog) forget(id uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.clusters, id)
}

func (r *refusalLog) sweep(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.clusters, func(_ uuid.UUID, c *refusalCounts) bool { return now.Sub(c.last) > refusalRetention })
}

// refusalField names a count in the cluster's Redis hash. The same name with ":at" holds the time of the last refusal.
func refusalField(l limit, mode int) string { return limitNames[l] + ":" + modeNames[mode] }

// flushRefusals adds this gateway's new refusals to the fleet's counts. A call that fails is not repeated, since it may
// have been counted.
func (f *fleet) flushRefusals() {
	for i := 0; i < shardCount && f.asking(); i++ {
		r, left := &f.gate.shards[i].refusals, refusalFlushes
		r.mu.Lock()
		for id, counts := range r.clusters {
			if counts.unsent && left > 0 {
				left--
				k := f.keysOf(id)
				f.pipe.send(k.lane, &call{script: refusalsScript, keys: []string{k.refusals}, args: counts.takeUnsent()})
				f.pipe.push(k.lane)
			}
		}
		r.mu.Unlock()
	}
}

// takeUnsent returns the arguments of refusals.lua and marks the counts as sent.
func (counts *refusalCounts) takeUnsent() []any {
	args := []any{refusalRetention.Milliseconds()}
	for l := range limitCount {
		for mode := range modeNames {
			if c := &counts.by[l][mode]; c.unsent > 0 {
				args = append(args, refusalField(l, mode), c.unsent, c.last)
				c.unsent = 0
			}
		}
	}
	counts.unsent = false
	return args
}

// refusals returns the fleet's counts for a cluster, or this gateway's own with an error.
func (f *fleet) refusals(ctx context.Context, id uuid.UUID) (refusalCounts, error) {
	fields, err := f.pipe.redis().HGetAll(ctx, f.keysOf(id).refusals).Result()
	number := func(field string) int64 {
		n, _ := strconv.ParseInt(fields[field], 10, 64) // a missing field is zero
		return n
	}
	counts := f.gate.shard(id).refusals.of(id)
	for l := range limitCount {
		for mode := range modeNames {
			c, field := &counts.by[l][mode], refusalField(l, mode)
			c.count, c.last = max(c.count, number(field)+c.unsent), max(c.last, number(field+":at"))
		}
	}
	return counts, err
}
