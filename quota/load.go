package quota

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
)

// Before a cluster's first push, the limiter loads what the cluster already uses: the names of its queues and partitions
// and its retained bytes from the brokers, and its monthly usage from the control database.

// NameLister lists a cluster's queues (each as a Pair without partition, or by its partitions) and named partitions, in any
// order, repeats allowed. It stops at an error of each and returns it.
type NameLister interface {
	ListNames(ctx context.Context, c *plans.Cluster, each func(Pair) error) error
}

const (
	loadTimeout  = 2 * time.Second // of one load; requests wait for it
	listingPause = time.Second     // between two loads for a cluster
	failurePause = 5 * time.Second // after a load that failed
	tooManyPause = 5 * time.Minute // after a listing with more names than a gateway counts

	// manyNames is the number of names after which a listing that times out is taken to have too many. Repeating it after
	// failurePause would hold up the cluster's pushes again and again.
	manyNames = 20_000
)

// loader lets a cluster's requests share one load at a time, and spaces the loads. The ledger's mutex guards it.
type loader struct {
	running   *load // nil between loads
	notBefore time.Time
	err       error // of the last load
}

// load is one run of a loader. err is set before done is closed.
type load struct {
	done chan struct{}
	err  error
}

var errLoadAborted = errors.New("the load panicked")

// start begins a load. Its context outlives the request that began it, since other requests wait for it too.
func (l *loader) start(ctx context.Context) (context.Context, context.CancelFunc) {
	l.running = &load{done: make(chan struct{})}
	return context.WithTimeout(context.WithoutCancel(ctx), loadTimeout)
}

// finish wakes the waiting requests. Defer it, so that a panic does not leave them waiting.
func (l *loader) finish(err error) {
	l.running.err, l.err = err, err
	close(l.running.done)
	l.running = nil
}

func (l *load) wait(ctx context.Context, c *plans.Cluster) error {
	select {
	case <-l.done:
		return l.err
	case <-ctx.Done():
		return fmt.Errorf("wait for the names or usage of cluster %s: %w", c.Slug, context.Cause(ctx))
	}
}

// EnsureLoaded loads the counts of queues and partitions, the retained bytes and the monthly usage of c, as far as its
// plan limits them and they are not yet known. Call it before admitting a push or a configure. Concurrent callers share
// one load of the names and one of the usage, each of at most two seconds. While known values are refreshed (see
// Resync), only the caller that began the load waits.
//
// Log an error and let the request continue: an unknown count refuses nothing, and the broker enforces it exactly. For
// five seconds after a failure it returns the same error without trying again.
func (lim *Limiter) EnsureLoaded(ctx context.Context, c *plans.Cluster) error {
	return errors.Join(lim.ensureUsage(ctx, c, false), lim.ensureNames(ctx, c, false))
}

// ensureNames lists a cluster's names if needed. With force it lists them, or waits for a listing, even if they are known.
func (lim *Limiter) ensureNames(ctx context.Context, c *plans.Cluster, force bool) error {
	queues := c.Limits.MaxQueues != nil && c.Limits.Mode(plans.LimitQueues) != plans.Off
	partitions := c.Limits.MaxPartitionsPerQueue != nil && c.Limits.Mode(plans.LimitPartitions) != plans.Off
	if !queues && !partitions || lim.lister == nil {
		return nil
	}
	l := lim.lock(c.ID)
	names, last := &l.acc.names, l.nameLoader
	usable := !force && names.QueuesKnown && (names.PartitionsKnown || !partitions)
	stale := l.namesStale || l.acc.uncounted.loaded && l.acc.uncounted.nearLimit && lim.clock().Sub(last.notBefore) > idleRefresh
	switch {
	case usable && (!stale || last.running != nil):
		l.mu.Unlock()
		return nil
	case last.running != nil:
		l.mu.Unlock()
		return last.running.wait(ctx, c)
	case lim.clock().Before(last.notBefore):
		l.mu.Unlock()
		return last.err
	}
	return lim.loadNames(ctx, c, l, partitions)
}

// loadNames runs one listing. It takes the ledger locked and unlocks it.
func (lim *Limiter) loadNames(ctx context.Context, c *plans.Cluster, l *ledger, partitions bool) (err error) {
	ctx, cancel := l.nameLoader.start(ctx)
	defer cancel()
	l.namesStale = false
	listed := l.acc.names.Begin()
	l.mu.Unlock()
	err = errLoadAborted
	received, withIdle := 0, partitions && lim.idle != nil
	var idle map[string]int64
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil {
			err = l.acc.names.Adopt(listed, partitions)
		} else {
			l.acc.names.Abandon()
		}
		pause := listingPause
		if err != nil {
			err, pause = fmt.Errorf("list names of cluster %s: %w", c.Slug, err), failurePause
		}
		if errors.Is(err, limit.ErrTooManyNames) || err != nil && ctx.Err() != nil && received >= manyNames {
			pause = tooManyPause
		}
		if withIdle {
			l.acc.uncounted.update(idle, err, pause == tooManyPause)
		}
		l.nameLoader.notBefore = lim.clock().Add(pause)
		l.nameLoader.finish(err)
	}()
	if err := lim.redis.listNames(ctx, lim.lister, c, func(p Pair) error {
		received++
		if !listed.Add(p, partitions) {
			return limit.ErrTooManyNames
		}
		return nil
	}); err != nil || !withIdle {
		return err
	}
	idle, err = lim.countIdle(ctx, c, listed)
	return err
}

// Resync reports that a broker refused a name that was admitted here. The next EnsureLoaded lists the names again, at
// most once a second.
func (lim *Limiter) Resync(c *plans.Cluster) {
	l := lim.lock(c.ID)
	defer l.mu.Unlock()
	l.namesStale = true
}

// Recount lists the names again after Admit refused a request for queues or partitions, since other gateways and the
// broker's clean-up delete names without notice. It reports whether the names are now fresh, so that calling Admit
// again is worthwhile. Within a second of the last listing it returns false.
func (lim *Limiter) Recount(ctx context.Context, c *plans.Cluster) bool {
	if lim.lister == nil {
		return false
	}
	l := lim.lock(c.ID)
	early := l.nameLoader.running == nil && lim.clock().Before(l.nameLoader.notBefore)
	l.mu.Unlock()
	return !early && lim.ensureNames(ctx, c, true) == nil
}

// ensureUsage loads a cluster's monthly usage and retained bytes if needed. After an error, requests use the last known
// values or this gateway's own counts. With force it waits for a running load even if earlier values are usable, and
// ignores the pause after a successful one.
func (lim *Limiter) ensureUsage(ctx context.Context, c *plans.Cluster, force bool) error {
	if lim.months.Store == nil && lim.measurer == nil || c.Limits.MonthlyMessages == nil && c.Limits.MaxRetainedBytes == nil {
		return nil
	}
	l := lim.lock(c.ID)
	month, storage, usable := lim.missingUsage(l, &c.Limits)
	switch last := l.usageLoader; {
	case !month && !storage, last.running != nil && usable && !force:
		l.mu.Unlock()
		return nil
	case last.running != nil:
		l.mu.Unlock()
		return last.running.wait(ctx, c)
	case lim.clock().Before(last.notBefore) && (!force || last.err != nil):
		l.mu.Unlock()
		return last.err
	}
	return lim.loadUsage(ctx, c, l, month, storage)
}

// missingUsage reports which usage of a locked ledger must be loaded, and whether other requests may use the earlier
// values meanwhile.
func (lim *Limiter) missingUsage(l *ledger, limits *plans.Limits) (month, storage, usable bool) {
	acc := &l.acc
	monthLost, storageLost := l.lostUsage()
	if lim.months.Store != nil && limits.MonthlyMessages != nil && limits.Mode(plans.LimitMonth) != plans.Off {
		m := &acc.month
		m.Roll(lim.clock(), limits.Zone)
		// Without Redis, only the database has the other gateways' usage.
		divided := l.degraded() || lim.redis == nil && m.LoadedAt < lim.peers.activeUntil.Load()
		outdated := divided && lim.clock().Unix() > m.LoadedAt
		month = !m.Known || monthLost || outdated
		usable = month && m.Known
	}
	if lim.measurer != nil && limitsStorage(limits) {
		storage = storageLost || !l.mirrored() && acc.storage.Computed.IsZero()
		usable = storage && !month
	}
	return month, storage, usable
}

// shouldReload reports whether to reload usage that Redis has lost before admitting a request: not during the pause
// after a failed load. The ledger is locked.
func (lim *Limiter) shouldReload(l *ledger, month, storage bool) bool {
	last := &l.usageLoader
	return (month && lim.months.Store != nil || storage && lim.measurer != nil) &&
		(last.running != nil || last.err == nil || !lim.clock().Before(last.notBefore))
}

// loadUsage runs one load. It takes the ledger locked and unlocks it.
func (lim *Limiter) loadUsage(ctx context.Context, c *plans.Cluster, l *ledger, month, storage bool) (err error) {
	ctx, cancel := l.usageLoader.start(ctx)
	defer cancel()
	current := l.acc.month.Month
	l.mu.Unlock()
	err = errLoadAborted
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if err != nil {
			err = fmt.Errorf("load usage of cluster %s: %w", c.Slug, err)
			l.usageLoader.notBefore = lim.clock().Add(failurePause)
		} else if l.mirrored() || l.degraded() {
			l.usageLoader.notBefore = lim.clock().Add(listingPause)
		}
		l.usageLoader.finish(err)
	}()
	var monthErr, storageErr error
	if month {
		monthErr = l.counter.load(ctx, current)
	}
	if storage {
		storageErr = lim.measure(ctx, c)
	}
	return errors.Join(monthErr, storageErr)
}
