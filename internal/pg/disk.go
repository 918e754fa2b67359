package pg

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/protocol/dbfault"
	"github.com/queengate/queengate/internal/wait"
)

const (
	// diskTestInterval is how long no write must have failed before the disk is tested. It exceeds the spool's retry interval.
	diskTestInterval = 2 * time.Second
	diskTestTimeout  = 30 * time.Second
	// untestedDiskExpiry ends the state if the test cannot run, for lack of the TEMP privilege or of a free connection.
	untestedDiskExpiry = time.Minute
)

// diskTest allocates MinFreeBytes in the database's default tablespace, with one row on each page, and frees them. The rows
// of a temporary table write no WAL.
var diskTest = fmt.Sprintf(`BEGIN; SET LOCAL temp_tablespaces = '';
	CREATE TEMP TABLE queengate_disk_test WITH (fillfactor = 10) AS
		SELECT repeat('x', 800)::char(800) FROM generate_series(1, %d / 8192);
	ROLLBACK`, dbfault.MinFreeBytes)

// diskMonitor tracks whether the database's disk is full. Any write that fails for lack of space starts that state. A
// successful write does not end it, because small ones still fit into existing pages; only diskTest does.
type diskMonitor struct {
	log    *slog.Logger
	config *pgconn.Config // nil for a pool without a Watch, whose disk is not monitored

	failedAt atomic.Int64 // stamp of the last failed write; 0 while the disk has room

	mu      sync.Mutex // guards the fields below
	cancel  context.CancelFunc
	closed  bool
	testing sync.WaitGroup
}

func (d *diskMonitor) full() bool { return d.failedAt.Load() != 0 }

func (d *diskMonitor) noteFull() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.config == nil || d.closed || d.failedAt.Swap(stamp(time.Now())) != 0 {
		return
	}
	d.log.Error("the database's disk is full; writes fail until space is added")
	ctx, cancel := context.WithCancel(context.Background())
	d.cancel = cancel
	d.testing.Go(func() {
		defer cancel()
		d.awaitSpace(ctx)
	})
}

// awaitSpace tests the disk until it has room or ctx ends.
func (d *diskMonitor) awaitSpace(ctx context.Context) {
	for pause := diskTestInterval; wait.Sleep(ctx, pause); {
		failedAt := d.failedAt.Load()
		quiet := time.Since(epoch) - time.Duration(failedAt)
		if pause = diskTestInterval - quiet; pause > 0 {
			continue
		}
		pause = diskTestInterval
		err := d.test(ctx)
		forbidden := sessionRefused(err) || errors.Is(err, errQueued) || !Unavailable(err)
		if (err == nil || forbidden && quiet >= untestedDiskExpiry) && d.failedAt.CompareAndSwap(failedAt, 0) {
			d.log.Info("the database's disk is no longer full")
			return
		}
	}
}

// test uses a session of its own, so that it delays no ping and its temporary buffers are freed.
func (d *diskMonitor) test(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, diskTestTimeout)
	defer cancel()
	conn, err := pgconn.ConnectConfig(ctx, d.config.Copy())
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return conn.Exec(ctx, diskTest).Close()
}

// close ends the monitoring and waits for a test in progress.
func (d *diskMonitor) close() {
	d.mu.Lock()
	d.closed = true
	if d.cancel != nil {
		d.cancel()
	}
	d.mu.Unlock()
	d.testing.Wait()
}
