package audit

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/protocol/epoch"
	"github.com/queengate/queengate/internal/wait"
)

const (
	saveInterval    = time.Second
	saveTimeout     = 5 * time.Second
	lastSaveTimeout = time.Second
	summaryInterval = time.Minute
	batchSize       = 1000
	trimEvery       = 200 // entries of a cluster
)

// Run saves entries until ctx ends. It starts with those that the last run left in the file, and leaves its own there.
func (l *Log) Run(ctx context.Context) {
	if err := l.readFile(); err != nil {
		l.log.Error("cannot read the audit entries of the last run; they are lost", "file", l.file, "err", err)
	}
	for range wait.Every(ctx, saveInterval) {
		_ = l.Flush(ctx) // it logs its failure
	}
	l.close(context.WithoutCancel(ctx))
}

// Flush saves up to 1,000 entries, within five seconds. If that fails, they stay in the buffer and go to the file too.
func (l *Log) Flush(ctx context.Context) error {
	select {
	case l.saving <- struct{}{}:
		defer func() { <-l.saving }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !l.failing { // during an outage the counts keep growing instead of the buffer
		l.summarize(time.Now().Add(-summaryInterval))
	}
	err := l.saveBatch(ctx)
	if err != nil && !l.failing && ctx.Err() == nil {
		l.log.Warn("cannot save audit entries; will retry", "err", err)
	}
	if l.failing = err != nil; l.failing || l.inFile != 0 {
		_ = l.writeFile() // close reports it if it still matters
	}
	return err
}

// Save writes entries at once, without the buffer and its rate, for a caller that can repeat them after an error. An entry
// whose ID is stored already is ignored.
func (l *Log) Save(ctx context.Context, entries []Entry) error {
	if len(entries) == 0 {
		return nil
	}
	if _, err := l.pool.Exec(ctx, `SELECT queengate.record_data_operations($1)`, entries); err != nil {
		return err
	}
	_, err := l.pool.Exec(ctx, `SELECT queengate.trim_data_operations(cluster_id)
FROM jsonb_to_recordset($1) AS e (cluster_id uuid) GROUP BY cluster_id`, entries)
	return err
}

// SaveEpoch writes the entries for a cell's epoch, and reports whether they are new.
func (l *Log) SaveEpoch(ctx context.Context, cell string, e epoch.Event) (isNew bool, err error) {
	meta := e
	meta.ReportID = uuid.Nil
	err = l.pool.QueryRow(ctx, `SELECT queengate.report_cell_epoch($1, $2, $3, $4, $5)`, e.ReportID, cell, e.BeganAt, e.WentBack(), meta).Scan(&isNew)
	return isNew, err
}

// snapshot returns the pending entries. The caller holds saving, so they stay in place.
func (l *Log) snapshot() []Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pending
}

func (l *Log) saveBatch(ctx context.Context) error {
	batch := l.snapshot()
	if batch = batch[:min(len(batch), batchSize)]; len(batch) == 0 {
		return nil
	}
	var trim []uuid.UUID
	for _, e := range batch {
		if l.untilTrim[e.Cluster]--; l.untilTrim[e.Cluster] < 0 && !slices.Contains(trim, e.Cluster) {
			trim = append(trim, e.Cluster)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	if _, err := l.pool.Exec(ctx, `SELECT queengate.record_data_operations($1)`, batch); err != nil {
		return err
	}
	l.mu.Lock()
	for _, e := range batch {
		l.count(e.Cluster, -1)
	}
	l.pending = slices.Delete(l.pending, 0, len(batch))
	l.mu.Unlock()
	if l.inFile != 0 {
		l.inFile = -1
	}
	for _, cluster := range trim {
		if _, err := l.pool.Exec(ctx, `SELECT queengate.trim_data_operations($1)`, cluster); err != nil {
			return err
		}
		l.untilTrim[cluster] = trimEvery
	}
	return nil
}

// close saves what it can. The rest goes to the file or, as a last resort, to the log.
func (l *Log) close(ctx context.Context) {
	l.saving <- struct{}{}
	defer func() { <-l.saving }()
	l.summarize(time.Now())
	ctx, cancel := context.WithTimeout(ctx, lastSaveTimeout)
	defer cancel()
	for len(l.snapshot()) > 0 && l.saveBatch(ctx) == nil {
	}
	if err := l.writeFile(); err != nil {
		for _, e := range l.snapshot() {
			l.log.Error("cannot save an audit entry", "at", e.At, "cluster", e.Cluster, "actor", e.Kind, "actor_id", e.Actor.ID,
				"action", e.Action, "target", e.Target, "err", err)
		}
	}
}

// writeFile makes the file hold the pending entries, or removes it if there are none.
func (l *Log) writeFile() error {
	entries := l.snapshot()
	switch {
	case len(entries) == l.inFile:
		return nil
	case l.file == "":
		return errors.New("the control database is unavailable and there is no data folder")
	case len(entries) == 0:
		l.inFile = 0
		return os.Remove(l.file)
	}
	data, err := json.Marshal(entries)
	if err == nil {
		err = datadir.WriteFile(l.file, data, 0o600)
	}
	if err == nil {
		l.inFile = len(entries)
	}
	return err
}

func (l *Log) readFile() error {
	data, err := os.ReadFile(l.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var entries []Entry
	if err == nil {
		err = json.Unmarshal(data, &entries)
	}
	if err != nil {
		return err
	}
	l.saving <- struct{}{}
	defer func() { <-l.saving }()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range entries {
		l.count(e.Cluster, 1)
	}
	l.pending, l.inFile = append(l.pending, entries...), -1
	return nil
}
