package plans

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
)

// loadAttempts is how often a start tries a database that accepts a login, but does not complete the load.
const loadAttempts = 3

// Load reads the first snapshot from the database, for as long as that keeps responding. It uses a valid snapshot file only
// during an outage, because the file may hold keys that have been revoked since. A silent server counts as an outage after the
// pool's connect timeout, or after 20 seconds. Run then refreshes once the database is back.
//
// A configuration error, such as a wrong password, fails Load even with a valid file. The error also says why the file was
// unusable. Load may be called again after an error.
func (b *Cache) Load(ctx context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.file == nil || b.Snapshot() != nil {
		return b.loadDatabase(ctx)
	}
	saved, rows, unusable := b.file.open(b.maxAge, time.Now())
	b.raw, b.rows = nil, rows // unpublished; the load compares them, and keeps a file that grants nothing more
	if saved != nil {
		b.raw, saved.Rows = saved.Rows, nil
	}
	err := b.loadDatabase(ctx)
	switch {
	case err == nil && unusable != nil && !errors.Is(unusable, os.ErrNotExist):
		b.log.Warn("replacing an unusable last-known-good file", "file", b.file.Path, "reason", unusable)
		return nil
	case err == nil:
		return nil
	case unusable != nil:
		return fmt.Errorf("%w; nor can %s be used instead: %w", err, b.file.Path, unusable)
	case !pg.Away(err), ctx.Err() != nil && errors.Is(err, errIncomplete): // the caller's deadline is no outage
		return err
	}
	b.unavailable.Store(true)
	b.publish(&changes{all: true}, saved.Seq, saved.Synced)
	b.log.Warn("control database cannot be read; starting from the last-known-good file", "file", b.file.Path,
		"age_s", int64(time.Since(saved.Synced).Seconds()), "clusters", len(b.Snapshot().Clusters()), "err", err)
	return nil
}

// loadDatabase retries a slow first session, a broken one, and a table that a migration has locked. mu is held.
func (b *Cache) loadDatabase(ctx context.Context) (err error) {
	for range loadAttempts {
		if err = b.reload(ctx); err == nil {
			_ = b.refresh(ctx) // applies revocations made during a long load; Run retries and reports a failure
			return nil
		}
		retry := pg.SlowSetup(err) || pg.LockTimeout(err) || errors.Is(err, errIncomplete) && pg.Away(err)
		if !retry || ctx.Err() != nil {
			break
		}
	}
	return err
}

// errIncomplete marks a reload that failed after the database had responded.
var errIncomplete = errors.New("cannot finish loading plans and keys")

// reload reads everything. Its duration grows with the installation, so only the wait for each row is limited. mu is held.
func (b *Cache) reload(ctx context.Context) error {
	began := time.Now()
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(b.timeout, cancel)
	defer silence.Stop()
	responded := false
	progress := func() {
		responded = true
		silence.Reset(b.timeout)
	}

	all := &changes{all: true}
	var newest anchor
	var found rawRows
	err := pgx.BeginTxFunc(reading, b.pool, oneSnapshot, func(tx pgx.Tx) error {
		progress()
		err := tx.QueryRow(reading, sqlNewest).Scan(&newest.seq, &newest.at)
		if err != nil {
			return fmt.Errorf("read change log: %w", err)
		}
		found, err = fetch(reading, tx, all, b.raw, progress)
		return err
	})
	if err == nil {
		return b.applyRows(all, found, newest, began)
	}
	if reading.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("no response for %v: %w", b.timeout, context.DeadlineExceeded)
	}
	if responded {
		err = fmt.Errorf("%w: %w", errIncomplete, err)
	}
	return err
}
