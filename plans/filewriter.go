package plans

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/wait"
)

// File configures the snapshot file, from which a Cache starts while the control database is unavailable.
type File struct {
	// Path is the file's path. Its folder must exist and belong to this process.
	Path string
	// Secret encrypts and authenticates the file. It is not stored.
	Secret []byte
	// Origin identifies the control database. A file from another one is refused.
	Origin string
}

const (
	// storePause is the least time between writes. An isolated change is written at once.
	storePause = time.Second
	// storeBytesPerSecond lengthens that pause for a large file, because any tenant's new key rewrites the rows of all. It
	// does not apply while the file is deleted.
	storeBytesPerSecond = 512 << 10
	// storeRetry is the pause after a failed write.
	storeRetry = 5 * time.Second
	// rewritesPerMaxAge is how often an unchanged file is rewritten within the maximum age, to renew its timestamp.
	rewritesPerMaxAge = 48
)

// fileWriter maintains the snapshot file. The file may lag behind the cache, but never grants more: a change that may remove
// a right deletes the file before it is published. So a key that this gateway has refused cannot come back from the file
// after a crash. A crash before the next write only loses the file.
type fileWriter struct {
	File
	log    *slog.Logger
	dirtyC chan struct{} // capacity 1: the file needs writing

	stored atomic.Int64 // the file's Synced in Unix nanoseconds; 0 without a file
	size   atomic.Int64 // of the last write, in bytes
	failed atomic.Int64 // writes that failed

	mu         sync.Mutex // guards generation, and orders removals and replacements of the file
	generation int        // incremented by each removal, which invalidates writes in progress
}

func newFileWriter(log *slog.Logger, f File) *fileWriter {
	return &fileWriter{File: f, log: log, dirtyC: make(chan struct{}, 1)}
}

// open reads the file, or says why it is unusable. The error is os.ErrNotExist if there is no file.
func (w *fileWriter) open(maxAge time.Duration, now time.Time) (*document, *catalogue, error) {
	file, err := os.ReadFile(w.Path)
	if err != nil {
		return nil, nil, err
	}
	d, err := unseal(file, w.Secret)
	if err != nil {
		return nil, nil, err
	}
	if err := d.check(w.Origin, maxAge, now); err != nil {
		return nil, nil, err
	}
	if err := d.Rows.upgrade(); err != nil {
		return nil, nil, err
	}
	c, err := d.Rows.parse(&changes{all: true})
	if err != nil {
		return nil, nil, err
	}
	d.Rows.regroup()
	w.stored.Store(d.Synced.UnixNano())
	return d, c, nil
}

// update must be called before a refresh is published.
func (w *fileWriter) update(d difference) {
	if d.revokes {
		w.remove()
	}
	if d.differs {
		w.markDirty()
	}
}

func (w *fileWriter) markDirty() {
	select {
	case w.dirtyC <- struct{}{}:
	default: // it will be written anyway
	}
}

// remove deletes the file, and prevents a write in progress from restoring it.
func (w *fileWriter) remove() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.generation++
	w.stored.Store(0)
	if err := os.Remove(w.Path); err != nil && !errors.Is(err, os.ErrNotExist) {
		w.failed.Add(1)
		w.log.Error("cannot remove an outdated last-known-good file; delete it, since it may hold revoked keys", "file", w.Path, "err", err)
	}
}

// runFileWriter writes the file after changes, periodically while the database is available, and once more when ctx ends.
func (b *Cache) runFileWriter(ctx context.Context) {
	w := b.file
	if err := datadir.RemoveDrafts(w.Path); err != nil {
		b.log.Warn("cannot remove temporary last-known-good files", "err", err)
	}
	renewal := max(b.maxAge/rewritesPerMaxAge, storePause)
	rewrite := time.NewTicker(renewal)
	defer rewrite.Stop()
	failing := false
	for {
		select {
		case <-ctx.Done():
		case <-w.dirtyC:
		case <-rewrite.C:
		}
		pause := storePause
		switch err := b.store(); {
		case err == nil && failing:
			b.log.Info("the last-known-good file is written again", "file", w.Path)
			failing = false
		case err != nil:
			w.failed.Add(1)
			w.markDirty()
			pause = storeRetry
			if !failing {
				b.log.Error("the last-known-good file cannot be written: a start without the control database would fail", "file", w.Path, "err", err)
				failing = true
			}
		}
		if w.pause(ctx, pause, renewal); ctx.Err() != nil {
			// Write again only if something changed since the last write began.
			select {
			case <-w.dirtyC:
				if err := b.store(); err != nil {
					w.failed.Add(1)
					b.log.Error("the last-known-good file cannot be written", "file", w.Path, "err", err)
				}
			default:
			}
			return
		}
	}
}

// pause waits between two writes, or until ctx ends. Within the given bounds, a larger file waits longer, unless it is deleted.
func (w *fileWriter) pause(ctx context.Context, least, most time.Duration) {
	until := time.Now().Add(min(time.Duration(w.size.Load()/storeBytesPerSecond)*time.Second, most))
	wait.Sleep(ctx, least)
	for ctx.Err() == nil && w.stored.Load() != 0 && time.Now().Before(until) {
		wait.Sleep(ctx, storePause)
	}
}

// store writes the cache to the file, unless the file is current.
func (b *Cache) store() error {
	w := b.file
	b.mu.Lock()
	if b.rows == nil || b.Snapshot() == nil {
		b.mu.Unlock()
		return nil
	}
	d := &document{Origin: w.Origin, Synced: b.Synced(), Seq: b.current.Load().Seq(), Rows: b.raw}
	w.mu.Lock()
	generation, known := w.generation, w.stored.Load()
	w.mu.Unlock()
	b.mu.Unlock()
	if d.Synced.UnixNano() <= known {
		return nil
	}
	sealed, err := d.seal(w.Secret)
	if err != nil {
		return err
	}
	w.size.Store(int64(len(sealed)))
	draft, err := datadir.NewDraft(w.Path, sealed, 0o600)
	if err != nil {
		return err
	}
	if err := w.replaceFile(draft, generation, d.Synced); err != nil {
		return fmt.Errorf("replace %s: %w", w.Path, err)
	}
	return datadir.SyncDir(filepath.Dir(w.Path))
}

// replaceFile renames a draft over the file, unless the file was removed after the draft was started.
func (w *fileWriter) replaceFile(draft *datadir.Draft, generation int, synced time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.generation != generation {
		draft.Discard()
		return nil
	}
	if err := draft.Place(); err != nil {
		return err
	}
	w.stored.Store(synced.UnixNano())
	return nil
}
