package spooling

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
)

func TestDrainDoesNotSplitAPush(t *testing.T) {
	t.Parallel()
	type push struct {
		acceptedMs   int64
		partition    string
		items, bytes int
	}
	for name, c := range map[string]struct {
		pushes []push
		want   [][]int // the lengths of the runs in each batch
	}{
		"across the record limit": {[]push{{1, "a", drainRecords - 1, 1}, {2, "a", 3, 1}, {3, "a", 5, 1}}, [][]int{{drainRecords + 2}, {5}}},
		"across the byte limit":   {[]push{{1, "a", 3, drainBytes / 2}, {2, "a", 5, 1}}, [][]int{{3}, {5}}},
		"to two partitions":       {[]push{{1, "a", drainRecords, 1}, {1, "b", 5, 1}}, [][]int{{drainRecords}, {5}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			disk, err := spool.Open(slog.New(slog.DiscardHandler), spool.Config{Dir: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			defer disk.Close()
			for _, p := range c.pushes {
				r := Record{Accepted: time.UnixMilli(p.acceptedMs), Pair: store.Pair{Queue: "q", Partition: p.partition}, Payload: make([]byte, p.bytes)}
				if err := disk.Append(slices.Repeat([][]byte{r.Encode(nil)}, p.items)...); err != nil {
					t.Fatal(err)
				}
			}
			if got := drainRuns(t, disk); !slices.EqualFunc(got, c.want, slices.Equal) {
				t.Errorf("stored runs of %v messages, want %v", got, c.want)
			}
		})
	}
}

// drainRuns empties the disk, and returns the lengths of the runs in each call of Deps.Store.
func drainRuns(t *testing.T, disk Disk) (calls [][]int) {
	t.Helper()
	s := New(Deps{
		Disk: disk,
		Resolve: func(_ *authn.Identity, pairs []store.Pair) ([]store.Partition, error) {
			return make([]store.Partition, len(pairs)), nil
		},
		Store: func(runs []Run) {
			lengths := make([]int, len(runs))
			for i := range runs {
				lengths[i] = len(runs[i].Frames)
			}
			calls = append(calls, lengths)
		},
		OnStored: func(uuid.UUID, string) {},
	})
	for !disk.Empty() {
		if _, err := s.drainOnce(drainRecords); err != nil {
			t.Fatal(err)
		}
	}
	return calls
}

// While one tenant's part hangs, another's fails. Its later messages must not be stored, and a third tenant's must.
func TestReadingAheadKeepsTheOrderOfATenantThatFailed(t *testing.T) {
	t.Parallel()
	disk, err := spool.Open(slog.New(slog.DiscardHandler), spool.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	slow, failing, healthy := uuid.New(), uuid.New(), uuid.New()
	for i, tenant := range []uuid.UUID{slow, failing, failing, healthy, slow} {
		r := Record{Accepted: time.UnixMilli(int64(i)), Tenant: tenant, Pair: store.Pair{Queue: "q", Partition: "p"}, TransactionID: fmt.Sprint(i)}
		if err := disk.Append(r.Encode(nil)); err != nil {
			t.Fatal(err)
		}
	}
	storedC, release, failures := make(chan string, 5), make(chan struct{}), 1
	s := New(Deps{
		Disk: disk, OnStored: func(uuid.UUID, string) {}, Available: func() bool { return true }, DrainAllowed: func() (bool, error) { return true, nil },
		Resolve: func(caller *authn.Identity, _ []store.Pair) ([]store.Partition, error) {
			return []store.Partition{{Tenant: caller.Tenant}}, nil
		},
		Store: func(runs []Run) {
			switch tenant := runs[0].Partition.Tenant; {
			case tenant == slow:
				<-release
			case tenant == failing && failures > 0:
				failures--
				runs[0].Results[0].Missing = true
				return
			}
			for _, f := range runs[0].Frames {
				storedC <- f.TransactionID
			}
			if runs[0].Partition.Tenant == healthy {
				close(release)
			}
		},
	})
	s.addReads(slow, 1)
	if err := s.Load(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.drainOnce(2); err == nil || s.MessagesOf(failing) != 2 || s.MessagesOf(healthy) != 0 {
		t.Fatalf("after the first pass: %v, %d messages of the failing tenant and %d of the healthy one", err, s.MessagesOf(failing), s.MessagesOf(healthy))
	}
	for !disk.Empty() {
		if _, err := s.drainOnce(1); err != nil {
			t.Fatal(err)
		}
	}
	close(storedC)
	var stored []string
	for id := range storedC {
		stored = append(stored, id)
	}
	if !slices.Equal(stored, []string{"3", "0", "1", "2", "4"}) || s.Messages() != 0 {
		t.Errorf("stored %v, and %d are left", stored, s.Messages())
	}
}

func TestALongLoadDoesNotProlongTheOutageForOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newSlowDrain(t, time.Minute, 0)
		d.deps.Probe = func() error { return nil }
		d.add(heavyTenant, 1)
		d.NoteOutage()
		d.start()
		if time.Sleep(time.Second); !d.Outage() {
			t.Error("a commit that hangs has ended the outage")
		}
		d.addReads(heavyTenant, 1)
		if time.Sleep(time.Second); d.Outage() || d.Messages() != 1 {
			t.Errorf("during the load: outage %t, %d messages", d.Outage(), d.Messages())
		}
	})
}
