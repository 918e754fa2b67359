// Package extend extends leases in shared commits: "Lease extensions" in docs/design/fairness.md.
package extend

import (
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/batch"
	"github.com/queengate/queengate/broker/internal/lease"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/telemetry/tracing"
	"github.com/queengate/queengate/wire"
)

const (
	maxPerStatement = 512

	// Searches have a few connections, of which a tenant uses one at a time.
	searchSlots       = 2
	searchSlotTimeout = 4 * time.Second

	// lateMemory is how long a late renewal is remembered for the pop that took its message.
	lateMemory = 5 * time.Second
)

// Store is the database side of extensions.
type Store interface {
	FindLeases(ctx context.Context, lookups []lease.Lookup) ([]*lease.Held, error)
	SearchLeases(ctx context.Context, tenant uuid.UUID, ids []uuid.UUID) (map[uuid.UUID][]lease.Cursor, error)
	RenewLeases(ctx context.Context, renewals []lease.Renewal, wait bool) ([]lease.Result, error)
	UseHeartbeat(h *lease.Heartbeat) (run func(context.Context) error)
}

// Deps holds the dependencies of an Extender.
type Deps struct {
	DB        Store
	DBContext func() (context.Context, context.CancelFunc) // for one statement that takes no turn
	Available func() error                                 // fails while the database hangs
	Waits     *batch.WaitSlots
	Weigh     func(uuid.UUID) fair.Weight
	Observe   func(items int, d time.Duration) // called after each batch of renewals
}

// Extender extends the leases of all tenants of a broker. It is safe for concurrent use.
type Extender struct {
	lookups  *batch.Combiner[lease.Lookup, *lease.Held, noKey]
	searches *batch.PerTenant[lease.Lookup, []lease.Cursor, noKey]
	renewals *batch.Combiner[lease.Renewal, lease.Result, noKey]

	pending sync.Map // lastMessage to *pendingRenewal
}

// Filter returns the leases that a caller may extend, among live ones. A nil Filter keeps all.
type Filter func([]*lease.Held) ([]*lease.Held, error)

// apply filters the result of a lookup.
func (f Filter) apply(held []*lease.Held, err error) ([]*lease.Held, error) {
	if f == nil || len(held) == 0 {
		return held, err
	}
	return f(held)
}

// lastMessage identifies the last message of a lease.
type lastMessage struct {
	lease.Cursor
	offset int64
}

type pendingRenewal struct {
	done   <-chan struct{}
	result lease.Result // final once done is closed
}

// Extend renews the parts of a lease that were live at l.Arrived, and returns their number and the earliest new expiry. It looks on
// the given partitions, which need l.Group, or wherever the lease is if there are none. It never shortens a lease. Zero seconds mean
// the larger of a minute and the queue's lease time.
func (e *Extender) Extend(l lease.Lookup, seconds int32, partitions []int64, allowed Filter) (renewed int, earliest time.Time, err error) {
	held, err := allowed.apply(e.locate(l, partitions))
	if err != nil {
		return 0, time.Time{}, err
	}
	for _, c := range e.renew(l.Tenant, held, seconds) {
		switch {
		case c.Err != nil:
			err = c.Err
		case !c.Out.Expires.IsZero():
			if renewed++; renewed == 1 || c.Out.Expires.Before(earliest) {
				earliest = c.Out.Expires
			}
		}
	}
	if err != nil && renewed > 0 {
		partial := *wire.AsError(err) // a copy, because the calls of a batch share their error
		partial.Outcome = wire.OutcomeUnknown
		err = &partial
	}
	return renewed, earliest, err
}

// ExtendUnordered extends leases of unordered queues, and returns the new expiries. It leaves out every lease that it did not
// extend, for whatever reason. It reads only by index, so an unknown id costs no search.
func (e *Extender) ExtendUnordered(
	tenant uuid.UUID, ids []string, arrived time.Time, seconds int32, allowed Filter,
) map[uuid.UUID]time.Time {
	var lookups []lease.Lookup
	seen := map[uuid.UUID]bool{}
	for _, text := range ids {
		if id, err := uuid.Parse(text); err == nil && !seen[id] {
			lookups, seen[id] = append(lookups, lease.Lookup{Tenant: tenant, ID: id, Arrived: arrived}), true
		}
	}
	held, err := allowed.apply(e.Find(tenant, lookups...))
	if err != nil {
		return nil
	}
	expiries := make(map[uuid.UUID]time.Time, len(held))
	for _, c := range e.renew(tenant, held, seconds) {
		if c.Err == nil && !c.Out.Expires.IsZero() {
			expiries[c.In.ID] = c.Out.Expires
		}
	}
	return expiries
}

func (e *Extender) renew(tenant uuid.UUID, held []*lease.Held, seconds int32) []batch.Call[lease.Renewal, lease.Result] {
	done := make(chan struct{})
	defer close(done)
	pending := make(map[*lease.Held]*pendingRenewal, len(held))
	todo := make([]lease.Renewal, 0, len(held))
	for _, h := range held {
		todo, pending[h] = append(todo, lease.Renewal{Held: h, Seconds: seconds}), &pendingRenewal{done: done}
		e.pending.Store(lastMessage{h.Cursor, h.Last}, pending[h])
	}
	defer e.forget(pending)

	calls := e.renewals.Do(tracing.Span{}, tenant, todo...)
	for _, c := range calls {
		pending[c.In.Held].result = c.Out
	}
	return calls
}

func (e *Extender) forget(pending map[*lease.Held]*pendingRenewal) {
	for h, p := range pending {
		remove := func() { e.pending.CompareAndDelete(lastMessage{h.Cursor, h.Last}, p) }
		if p.result.Late {
			time.AfterFunc(lateMemory, remove)
		} else {
			remove()
		}
	}
}

// ExpiredWhileWaiting reports, once, whether the lease that ended at offset expired while its extension waited in this broker. It
// waits for that extension, so the expiry no longer counts when it returns true.
func (e *Extender) ExpiredWhileWaiting(c lease.Cursor, offset int64) bool {
	v, _ := e.pending.LoadAndDelete(lastMessage{c, offset})
	p, ok := v.(*pendingRenewal)
	if !ok {
		return false
	}
	<-p.done
	return p.result.Late
}

// locate returns the live parts of a lease. Without partitions, it tries the index of unordered queues before it searches.
func (e *Extender) locate(l lease.Lookup, partitions []int64) ([]*lease.Held, error) {
	var lookups []lease.Lookup
	for _, l.Partition = range partitions {
		lookups = append(lookups, l)
	}
	if len(partitions) == 0 {
		if held, err := e.Find(l.Tenant, l); len(held) > 0 || err != nil {
			return held, err
		}
		search := e.searches.Do(tracing.Span{}, l.Tenant, l)[0]
		if search.Err != nil {
			return nil, search.Err
		}
		for _, l.Cursor = range search.Out {
			lookups = append(lookups, l)
		}
	}
	return e.Find(l.Tenant, lookups...)
}

// Find returns the live leases among a tenant's lookups.
func (e *Extender) Find(tenant uuid.UUID, lookups ...lease.Lookup) (held []*lease.Held, err error) {
	for _, c := range e.lookups.Do(tracing.Span{}, tenant, lookups...) {
		if c.Err != nil {
			return nil, c.Err
		}
		if c.Out != nil {
			held = append(held, c.Out)
		}
	}
	return held, nil
}

// Backlog counts the unfinished renewals.
func (e *Extender) Backlog() batch.Backlog { return e.renewals.Backlog() }

func overloaded(detail string) error {
	return &wire.Error{Code: wire.BrokerOverloaded, Detail: detail, RetryAfter: time.Second, Outcome: wire.OutcomeNone}
}
