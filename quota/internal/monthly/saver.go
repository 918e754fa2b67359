// Package monthly saves a gateway's monthly message counts to the control database, and raises the warnings at 80, 90
// and 100 percent of a quota. While the database is unavailable, it keeps the counts in a file for the next start.
//
// A count is always saved as the gateway's total for the month, never as an increment, so saving it twice is harmless.
package monthly

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/internal/telemetry/metric"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/quota/meter"
)

// Store is the control database; see meter.Store.
type Store interface {
	Load(ctx context.Context, cluster uuid.UUID, m meter.Month) (byGateway map[string]int64, err error)
	Save(ctx context.Context, gateway string, counts []meter.Count) (totals []int64, err error)
	Warn(ctx context.Context, w meter.Warning) (first bool, err error)
	Fold(ctx context.Context, before meter.Month, limit int) (folded int64, err error)
}

// Count is a gateway's message count for one cluster and month.
type Count struct {
	meter.Count
	Quota int64 // the monthly quota to warn about; 0: none
}

// Counter is the source of one cluster's counts. The Saver calls it without holding the lock that Queue takes.
type Counter interface {
	// Take returns the counts to save. Whatever is counted afterwards must queue the Counter again.
	Take(ctx context.Context) ([]Count, error)
	// Requeue queues the Counter again after a failure.
	Requeue()
	// Saved records that c was saved, that all gateways have saved total, and that this reaches a warning threshold
	// (0: none). It returns the highest threshold reached before.
	Saved(c Count, total int64, threshold int) (warned int)
	// WarningFailed resets the threshold to warned and queues the Counter, so that the next save warns again.
	WarningFailed(c Count, warned int)
	// Unsaved returns all counts that the database lacks, without any I/O.
	Unsaved() []meter.Count
}

const (
	// saveEvery is how often counts are saved. The usage journal makes up for what a kill loses.
	saveEvery   = time.Second
	saveTimeout = 5 * time.Second // of one round
	saveBatch   = 1000            // counts in one commit

	// FoldAfter is the age in months at which the gateways' rows of a month are folded into one.
	FoldAfter = 3
	foldEvery = time.Hour
	foldBatch = 10_000 // rows
)

// thresholds are the percentages of a quota that raise a warning, each once per month and quota.
var thresholds = [...]int{80, 90, 100}

// Saver saves the counts of one gateway. Set Store and File before the first use; it is then safe for concurrent use.
type Saver struct {
	Store Store // nil: nothing is saved
	File  File  // nil: unsaved counts are lost at a stop

	log      *slog.Logger
	gateway  string
	clock    func() time.Time
	warnings *prometheus.CounterVec
	saves    *prometheus.CounterVec

	mu      sync.Mutex // guards queued and evicted; taken after a Counter's own lock
	queued  map[uuid.UUID]Counter
	evicted map[uuid.UUID][2]limit.MonthCount // the current and the previous month

	saving    sync.Mutex // held during Save; guards all below
	folded    time.Time
	fileRead  bool
	fileInUse bool            // the file has counts
	recovered []meter.Unsaved // read from the file, and not yet saved
}

// NewSaver returns a Saver that saves under the name gateway.
func NewSaver(log *slog.Logger, reg prometheus.Registerer, gateway string, clock func() time.Time) *Saver {
	return &Saver{
		log: log, gateway: gateway, clock: clock,
		queued: map[uuid.UUID]Counter{}, evicted: map[uuid.UUID][2]limit.MonthCount{},
		warnings: metric.CounterVec(reg, "queengate_quota_month_warnings_total", "Monthly quota warnings raised by this gateway, by percent used.", "percent"),
		saves:    metric.CounterVec(reg, "queengate_quota_month_saves_total", "Saves of monthly usage, by result.", "result"),
	}
}

// Queue includes a cluster in the next save.
func (s *Saver) Queue(cluster uuid.UUID, c Counter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queued[cluster] = c
}

// Evict keeps the counts of an idle cluster for Restore. They cannot be read back from the database, which may by then
// include later usage from the journal.
func (s *Saver) Evict(cluster uuid.UUID, m *limit.Month) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.evicted[cluster] = [2]limit.MonthCount{m.MonthCount, m.Past}
}

// Restore moves the counts that Evict has kept into m.
func (s *Saver) Restore(cluster uuid.UUID, m *limit.Month) {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := s.evicted[cluster]
	m.MonthCount, m.Past, m.Anchor = kept[0], kept[1], kept[0].Own
	delete(s.evicted, cluster)
}

// Run saves at once, then every second until ctx ends, and then once more.
func (s *Saver) Run(ctx context.Context) {
	failing := false
	for range wait.NowAndEvery(ctx, saveEvery) {
		switch err := s.Save(ctx); {
		case err != nil && !failing && ctx.Err() == nil:
			s.log.Warn("cannot save monthly usage; will retry", "err", err)
			failing = true
		case err == nil && failing:
			s.log.Info("saving monthly usage works again")
			failing = false
		}
	}
	// A failure does not fail the shutdown: the file has the counts, and so has a fleet's Redis.
	switch err := s.Save(context.WithoutCancel(ctx)); {
	case err == nil:
	case s.fileInUse:
		s.log.Warn("unsaved monthly usage is kept on disk for the next start", "err", err)
	default:
		s.log.Error("unsaved monthly usage is lost", "err", err)
	}
}

// pending is a count in a batch, with its source.
type pending struct {
	Count
	counter Counter
}

// Save saves the counts that earlier runs left in the file, and then the queued ones. Counts that fail stay queued and
// are written to the file.
func (s *Saver) Save(ctx context.Context) error {
	if s.Store == nil {
		return nil
	}
	s.saving.Lock()
	defer s.saving.Unlock()
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	errs := []error{s.readFile(), s.saveRecovered(ctx)}
	s.mu.Lock()
	due := s.queued
	s.queued = make(map[uuid.UUID]Counter, len(due))
	s.mu.Unlock()

	var batch []pending
	for _, counter := range due {
		counts, err := counter.Take(ctx)
		if err != nil {
			errs = append(errs, err)
			counter.Requeue()
		}
		for _, c := range counts {
			batch = append(batch, pending{c, counter})
		}
		if len(batch) >= saveBatch {
			errs, batch = append(errs, s.commit(ctx, batch)), batch[:0]
		}
	}
	err := errors.Join(append(errs, s.commit(ctx, batch), s.fold(ctx))...)
	err = errors.Join(err, s.writeFile(err != nil))
	result := "ok"
	if err != nil {
		result = "failed"
	}
	s.saves.WithLabelValues(result).Inc()
	return err
}

// commit saves a batch and raises its warnings.
func (s *Saver) commit(ctx context.Context, batch []pending) error {
	if len(batch) == 0 {
		return nil
	}
	counts := make([]meter.Count, len(batch))
	for i, p := range batch {
		counts[i] = p.Count.Count
	}
	totals, err := s.Store.Save(ctx, s.gateway, counts)
	if err != nil {
		for _, p := range batch {
			p.counter.Requeue()
		}
		return fmt.Errorf("save monthly usage: %w", err)
	}
	var errs []error
	for i, p := range batch {
		reached := highestThreshold(totals[i], p.Quota)
		warned := p.counter.Saved(p.Count, totals[i], reached)
		if err := s.warn(ctx, p.Count, totals[i], warned, reached); err != nil {
			p.counter.WarningFailed(p.Count, warned)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// highestThreshold returns the highest threshold of a quota that used has reached, or 0.
func highestThreshold(used, quota int64) (reached int) {
	for _, percent := range thresholds {
		if quota > 0 && float64(used) >= float64(quota)*float64(percent)/100 {
			reached = percent
		}
	}
	return reached
}

// warn records a warning for each threshold above warned and up to reached. Only the first gateway to do so logs it.
func (s *Saver) warn(ctx context.Context, c Count, total int64, warned, reached int) error {
	for _, percent := range thresholds {
		if percent <= warned || percent > reached {
			continue
		}
		first, err := s.Store.Warn(ctx, meter.Warning{
			Cluster: c.Cluster, Month: c.Month, Percent: percent, Messages: total, Allowance: c.Quota,
		})
		if err != nil {
			return fmt.Errorf("record monthly quota warning: %w", err)
		}
		if first {
			s.warnings.WithLabelValues(strconv.Itoa(percent)).Inc()
			s.log.Warn("monthly usage passed a warning threshold", "cluster", c.Cluster, "month", c.Month.String(),
				"percent", percent, "messages", total, "allowance", c.Quota)
		}
	}
	return nil
}

// fold merges the rows of old months, hourly and in batches.
func (s *Saver) fold(ctx context.Context) error {
	now := s.clock()
	if now.Sub(s.folded) < foldEvery {
		return nil
	}
	current, _, _ := meter.MonthOf(now, nil)
	folded, err := s.Store.Fold(ctx, current-FoldAfter, foldBatch)
	if err == nil && folded < foldBatch {
		s.folded = now
	}
	return err
}
