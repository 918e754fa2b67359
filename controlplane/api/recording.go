package control

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/proxy/demand"
	"github.com/queengate/queengate/proxy/refusals"
)

const (
	compactInterval  = 3 * time.Minute
	storageInterval  = 5 * time.Second
	warningInterval  = 5 * time.Second
	lastFlushTimeout = time.Second
)

// saveRecordings saves and prunes this gateway's refusals, warnings and demand until ctx ends. It then saves them and the use of
// keys once more.
func (a *API) saveRecordings(ctx context.Context) {
	flushDemand := func(ctx context.Context) error { return a.demand.FlushDue(ctx, time.Now()) }
	var tasks sync.WaitGroup
	tasks.Go(func() { a.repeat(ctx, refusals.FlushInterval, a.refusals.Flush) })
	tasks.Go(func() { a.repeat(ctx, refusalCountInterval, a.saveRefusalCounts) })
	tasks.Go(func() { a.repeat(ctx, warningInterval, a.saveWarnings) })
	tasks.Go(func() { a.repeat(ctx, demand.FlushInterval, flushDemand) })
	tasks.Go(func() { a.repeat(ctx, compactInterval, a.compactRecordings) })
	tasks.Go(func() { a.repeat(ctx, storageInterval, a.meterActiveStorage) })
	tasks.Wait()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastFlushTimeout)
	defer cancel()
	// The polls of idle clusters go last: there may be more of them than the time allows.
	err := errors.Join(
		a.saveKeyUse(ctx), a.refusals.Flush(ctx), a.saveRefusalCounts(ctx), a.saveWarnings(ctx),
		flushDemand(ctx), a.demand.Flush(ctx, time.Now()),
	)
	if err != nil {
		a.opts.Log.Warn("cannot save the last key use, refusals and demand; lookups and previews will miss them", "err", err)
	}
}

// saveWarnings drops the warnings that it cannot save. A client that still gets one is seen again.
func (a *API) saveWarnings(ctx context.Context) error {
	warnings := a.opts.Gateway.TakeWarnings()
	if len(warnings) == 0 {
		return nil
	}
	_, err := pg.Wrap(a.opts.Pool).Exec(ctx, "SELECT queengate.add_request_warnings($1)", warnings)
	return pg.Error("save the warnings of requests", err)
}

// repeat runs a task at an interval, and logs the first of consecutive failures.
func (a *API) repeat(ctx context.Context, interval time.Duration, task func(context.Context) error) {
	failing := false
	for range wait.Every(ctx, interval) {
		limited, cancel := context.WithTimeout(ctx, max(interval, requestTimeout))
		err := task(limited)
		cancel()
		if err != nil && !failing && ctx.Err() == nil {
			a.opts.Log.Warn("cannot update recorded refusals, demand or usage; will retry", "err", err)
		}
		failing = err != nil
	}
}

// compactRecordings samples the storage of idle clusters too, and deletes old rows. It does nothing if another gateway has begun within the interval.
func (a *API) compactRecordings(ctx context.Context) error {
	var leased bool
	err := pg.Wrap(a.opts.Pool).QueryRow(ctx, "SELECT queengate.take_lease('recordings', $1, $2) IS NOT NULL",
		uuid.NewString(), compactInterval-requestTimeout).Scan(&leased)
	if !leased {
		return err
	}
	a.opts.Gateway.MeterStorage(ctx, true)
	sweepRefusals := func(ctx context.Context) error { return a.refusals.Sweep(ctx, time.Now()) }
	return errors.Join(purge(ctx, sweepRefusals), purge(ctx, a.pruneUsage), a.demand.Compact(ctx, time.Now()))
}

func (a *API) meterActiveStorage(ctx context.Context) error {
	a.opts.Gateway.MeterStorage(ctx, false)
	return nil
}
