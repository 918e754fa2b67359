package spooling

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/spool"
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
