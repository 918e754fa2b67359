package broker

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/cache"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
)

// claimed holds the messages of a successful claim, still encoded.
type claimed struct {
	tenant   uuid.UUID
	queue    string // "" for a discovery pop
	jobQueue int64  // the id of the queue, if it is unordered and the claim had no other
	leaseID  uuid.UUID
	lease    time.Duration   // the longest lease time of its queues
	verdicts []store.Claimed // one per partition that yielded messages
	queues   []string        // the queue of each verdict
	cut      []int           // the verdicts that end before a repeated transaction id; see pop_repeats.go
	cached   cache.Segment   // the segment that the database left out of the result, if any

	retries   map[string]retryOptions // by queue; see noteRetryOptions
	onlyGroup bool                    // no other group is expected to read its segments
}

// isLeased reports whether the claim holds a lease on the partition.
func (c *claimed) isLeased(partition uuid.UUID) bool {
	return slices.ContainsFunc(c.verdicts, func(v store.Claimed) bool { return v.UID == partition && !v.Expires.IsZero() })
}

// retryOptions are a queue's retryBackoffMs and retryLimit.
type retryOptions struct{ backoffMs, limit int }

// noteRetryOptions keeps a queue's options if they affect the response, which spares most pops an allocation.
func (c *claimed) noteRetryOptions(queue string, g *store.DeliveryOptions, failures int) {
	if g.RetryBackoffMs == 0 && failures < g.RetryLimit {
		return
	}
	if c.retries == nil {
		c.retries = map[string]retryOptions{}
	}
	c.retries[queue] = retryOptions{g.RetryBackoffMs, g.RetryLimit}
}

// claimLocked reports whether the store has skipped all candidates of a claim, as it does after a lock timeout.
func claimLocked(vs []store.Claimed) bool {
	return len(vs) > 0 && !slices.ContainsFunc(vs, func(v store.Claimed) bool {
		return v.Status != store.ClaimSkipped || v.Left != nil || v.Completed != nil
	})
}

func countMessages(vs []store.Claimed) (n int64) {
	for i := range vs {
		if vs[i].Status == store.ClaimTook {
			n += vs[i].Through - vs[i].After
		}
	}
	return n
}

// collect reports a claim's verdicts to the ready set, and returns the claimed messages or nil.
func (p *popCall) collect(c *store.Claim, queues []string, options []store.DeliveryOptions, verdicts []store.Claimed) *claimed {
	p.report(queues, options, verdicts)
	return p.newClaimed(c, queues, options, verdicts)
}

// newClaimed returns the messages among a claim's verdicts, or nil.
func (p *popCall) newClaimed(c *store.Claim, queues []string, options []store.DeliveryOptions, verdicts []store.Claimed) *claimed {
	got := &claimed{tenant: p.req.key.Tenant, jobQueue: jobQueueOfClaim(*c).Queue, leaseID: c.Worker, lease: c.Lease}
	if p.req.scope == nil {
		got.queue = queues[0]
	}
	for i, v := range verdicts {
		if v.Status == store.ClaimTook {
			at := min(i, len(options)-1)
			got.verdicts, got.queues = append(got.verdicts, v), append(got.queues, queues[at])
			got.lease = max(got.lease, options[at].Lease)
			got.noteRetryOptions(queues[at], &options[at], v.Failures)
		}
	}
	if p.claim.lastWasEmpty = len(got.verdicts) == 0; p.claim.lastWasEmpty {
		return nil
	}
	p.waiter.ReadySet().Took(len(got.verdicts), int(countMessages(got.verdicts)))
	return got
}

// report updates the ready set from a claim's verdicts, which ends the reservation of the candidates.
func (p *popCall) report(queues []string, options []store.DeliveryOptions, verdicts []store.Claimed) {
	clock := &p.b.clock
	now := time.Now()
	out := make([]park.Outcome, len(verdicts))
	unregistered := false
	for i := range verdicts {
		v, o := &verdicts[i], &out[i]
		at := min(i, len(options)-1)
		queue, delivery := queues[at], &options[at]
		o.Last, o.Through, o.Held = v.LastOffset, v.Through, v.SuspectLevel
		switch v.Status {
		case store.ClaimTook:
			o.Kind = park.Acked
			if !v.Expires.IsZero() {
				clock.learn(v.Expires.Add(-delivery.Lease), now)
				o.Kind, o.Until = park.Leased, clock.local(v.Expires)
				if n := len(v.Segments); n > 0 {
					o.Segment = v.Segments[n-1].Base
				}
			}
		case store.ClaimEmpty:
			o.Kind, o.Until, o.Through = park.Empty, clock.local(v.VisibleAt), v.After
			if delivery.Window > 0 {
				o.Full = int64(p.b.cfg.WindowFull)
			}
		case store.ClaimLeased:
			o.Kind, o.Until = park.Foreign, clock.local(v.Until)
		case store.ClaimMissing:
			o.Kind = park.Vanished
			p.b.names.Forget(p.req.key.Tenant, queue)
			if p.req.pinned {
				p.waiter.Unpin()
			}
		case store.ClaimStale: // the cached queue is stale; the next attempt reloads it
			p.b.names.Forget(p.req.key.Tenant, queue)
			o.Kind = park.Skipped
		case store.ClaimUnregistered:
			unregistered = true
		default:
			o.Kind = park.Skipped
		}
		if left := v.Left; left != nil {
			o.Kind, o.Until, o.Left, o.MaxBatch, o.Running = park.Shared, clock.local(left.Next), left.Messages, left.MaxBatch, left.Leased
			o.Running = o.Running || p.mayBeThrottled(queue, left, o.Until.Sub(now))
		}
	}
	p.waiter.Report(out)
	if unregistered {
		// The group was deleted during this pop, on any broker. The next attempt registers it again.
		p.b.park.ResetGroup(p.req.key)
	}
}
