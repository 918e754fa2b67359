package presence

import (
	"crypto/ed25519"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/protocol/lineage"
	"github.com/queengate/queengate/plans"
)

func TestWhichCellsGetAnnouncements(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status            string
		hasCluster        bool
		reason            lineage.Reason
		announced, counts bool
	}{
		"an empty cell":                {"active", false, lineage.Running, true, true},
		"a draining cell, at a start":  {"draining", true, lineage.Starting, true, true},
		"a dead cell with a cluster":   {"dead", true, lineage.Running, true, false},
		"the same at a start":          {"dead", true, lineage.Starting, false, false},
		"a dead cell without clusters": {"dead", false, lineage.Running, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var announced atomic.Bool
			broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				announced.Store(true)
				w.Header().Set(lineage.Header, string(lineage.Refused))
			}))
			defer broker.Close()
			contents := plans.Contents{
				Cells:    []*plans.Cell{{Slug: "cell", BaseURL: broker.URL, Status: c.status}},
				Clusters: []*plans.Cluster{{Slug: "acme", Cell: "other"}},
			}
			if c.hasCluster {
				contents.Clusters[0].Cell = "cell"
			}
			a := NewAnnouncer(Options{
				Tracker: &Tracker{}, Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
				Snapshot: func() *plans.Snapshot { return plans.NewSnapshot(contents) },
			})
			defer a.closeCellsExcept(nil)

			refused := a.round(t.Context(), c.reason).refused()
			if announced.Load() != c.announced || refused != c.counts {
				t.Errorf("announced: %t, and its refusal counts: %t; want %t and %t", announced.Load(), refused, c.announced, c.counts)
			}
		})
	}
}
