package spooling

import (
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

var (
	heavyTenant, lightTenant = uuid.UUID{1}, uuid.UUID{2}
	onlyPartition            = store.Pair{Queue: "q", Partition: "a"}
)

// slowDrain is a spool on a real disk whose commits take time on synctest's clock.
type slowDrain struct {
	*Spool
	t       *testing.T
	dir     string
	failing atomic.Bool
	stored  atomic.Int64
}

func newSlowDrain(t *testing.T, perCommit, perMessage time.Duration) *slowDrain {
	d, log := &slowDrain{t: t, dir: t.TempDir()}, slog.New(slog.DiscardHandler)
	disk, err := spool.Open(log, spool.Config{Dir: d.dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { disk.Close() })
	d.Spool = New(Deps{
		Disk: disk, Log: log, Tenancy: true, IsOutage: Spoolable,
		Available:    func() bool { return true },
		DrainAllowed: func() (bool, error) { return true, nil },
		OnStored:     func(uuid.UUID, string) { d.stored.Add(1) },
		Resolve: func(_ *authn.Identity, pairs []store.Pair) ([]store.Partition, error) {
			if d.failing.Load() {
				return nil, &wire.Error{Code: wire.Internal}
			}
			return make([]store.Partition, len(pairs)), nil
		},
		Store: func(runs []Run) {
			time.Sleep(perCommit)
			for _, r := range runs {
				time.Sleep(time.Duration(len(r.Frames)) * perMessage)
			}
		},
	})
	return d
}

func (d *slowDrain) start() {
	var running sync.WaitGroup
	running.Go(func() { _ = d.Run(d.t.Context()) }) // it always returns nil
	d.t.Cleanup(running.Wait)
}

func (d *slowDrain) add(tenant uuid.UUID, messages int) {
	var records Records
	for i := range messages {
		records.Add(&Record{Accepted: time.UnixMilli(int64(i)), Tenant: tenant, Pair: onlyPartition, TransactionID: strconv.Itoa(i)})
	}
	if err := d.Append(tenant, &records); err != nil {
		d.t.Error(err)
	}
}

func (d *slowDrain) push(tenant uuid.UUID, messages int) error {
	err := d.AwaitDrain(&Push{Tenant: tenant, Partitions: []store.Pair{onlyPartition}, Size: Size{Messages: messages}, MaySpool: true})
	if err == ErrBehind {
		d.add(tenant, messages)
	}
	return err
}

func TestDrainStartsSoonAfterALongOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, end := newSlowDrain(t, 0, 0), time.Now().Add(time.Minute+minBackoff*3/2)
		d.deps.Available = func() bool { return time.Now().After(end) }
		d.add(lightTenant, 1)
		d.start()
		time.Sleep(time.Until(end) + minBackoff)
		if !d.deps.Disk.Empty() {
			t.Error("the message is still in the spool")
		}
	})
}

func TestDrainEndsUnderContinuingLoad(t *testing.T) {
	t.Parallel()
	const backlog = 15_000
	for name, c := range map[string]struct {
		perCommit, perMessage time.Duration
		pushEvery             time.Duration
		pushSize              int
		within                time.Duration
		refuses               bool
	}{
		"distant standby":              {20 * time.Millisecond, 0, 10 * time.Millisecond, 5, time.Second, false},
		"slow commits":                 {1200 * time.Millisecond, 0, 500 * time.Millisecond, 250, 30 * time.Second, false},
		"slow commits, fast producers": {1200 * time.Millisecond, 0, 500 * time.Millisecond, 1000, 30 * time.Second, false},
		"producers beyond capacity":    {0, time.Millisecond, 200 * time.Millisecond, 1000, 45 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newSlowDrain(t, c.perCommit, c.perMessage)
				d.add(heavyTenant, backlog)
				d.start()
				var pushes sync.WaitGroup
				var refused atomic.Int64
				began := time.Now()
				for d.Messages() > 0 && time.Since(began) < c.within {
					pushes.Go(func() {
						if d.push(heavyTenant, c.pushSize) == ErrThrottled {
							refused.Add(1)
						}
					})
					time.Sleep(c.pushEvery)
				}
				left := d.Messages()
				t.Logf("load ran for %v", time.Since(began))
				pushes.Wait()
				if left > 0 || d.stored.Load() != d.Stats().Appended || (refused.Load() > 0) != c.refuses {
					t.Errorf("%d messages left, %d of %d stored, %d pushes refused", left, d.stored.Load(), d.Stats().Appended, refused.Load())
				}
			})
		})
	}
}

func TestBackpressureSparesALightTenantAndEndsWhenTheDrainFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newSlowDrain(t, time.Minute, 0)
		d.add(heavyTenant, 5*drainRecords)
		d.add(lightTenant, 1)
		d.start()
		time.Sleep(time.Minute + time.Second)
		want := func(step string, got, want error) {
			t.Helper()
			if got != want {
				t.Errorf("%s: got %v, want %v", step, got, want)
			}
		}
		want("with credit", d.push(heavyTenant, 3*drainRecords), ErrBehind)
		want("without credit", d.push(heavyTenant, 1), ErrThrottled)
		want("light tenant", d.push(lightTenant, 1), ErrBehind)
		want("tenant with nothing spooled", d.push(uuid.New(), 1), nil)
		d.failing.Store(true)
		time.Sleep(time.Minute - maxDrainWait - 2*time.Second)
		want("waiting when the drain fails", d.push(heavyTenant, 1), ErrBehind)
	})
}

func TestDamagedRecordDoesNotKeepItsPartitionInTheSpool(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newSlowDrain(t, 0, 0)
		d.add(heavyTenant, 2)
		files, _ := filepath.Glob(filepath.Join(d.dir, "*.spool")) // the pattern is valid
		if err := os.Truncate(files[0], d.Stats().Bytes-1); err != nil {
			t.Fatal(err)
		}
		d.start()
		synctest.Wait()
		if err := d.push(heavyTenant, 1); err != nil || d.stored.Load() != 1 {
			t.Errorf("after storing %d messages, a push got %v", d.stored.Load(), err)
		}
	})
}
