package presence

import (
	"crypto/ed25519"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/protocol/databaseid"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/plans"
)

func TestFirstContactWithACell(t *testing.T) {
	t.Parallel()
	const a, b, down, silent = "20260101-000000-000001", "20260101-000000-000002", "down", ""
	type step struct{ first, second, claim, recorded string }
	pool := pgtest.New(t, migrations.Gateway)
	for slug, steps := range map[string][]step{
		"agreed":       {{a, a, a, a}},
		"one-is-down":  {{down, down, "", ""}, {a, down, a, a}},
		"upgrade":      {{silent, silent, "", ""}, {a, silent, a, ""}, {a, a, a, a}},
		"first-wins":   {{a, a, a, a}, {b, b, b, a}}, // the snapshot of this test never gets the id
		"disagreement": {{a, b, databaseid.Disputed, ""}, {down, b, databaseid.Disputed, ""}, {a, a, a, a}},
	} {
		t.Run(slug, func(t *testing.T) {
			var ids [2]atomic.Value
			var urls [2]string
			for i := range ids {
				broker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					if ids[i].Load() == down {
						panic(http.ErrAbortHandler)
					}
					w.Header().Set(databaseid.Header, ids[i].Load().(string))
				}))
				t.Cleanup(broker.Close)
				urls[i] = broker.URL
			}
			cell := &plans.Cell{Slug: slug, BaseURL: urls[0] + "," + urls[1], Status: "active"}
			if _, err := pool.Exec(t.Context(), `SELECT queengate.create_cell($1, $2)`, slug, cell.BaseURL); err != nil {
				t.Fatal(err)
			}
			snap := plans.NewSnapshot(plans.Contents{Cells: []*plans.Cell{cell}})
			d := NewDatabases(Options{
				Log: slog.New(slog.DiscardHandler), Pool: pool, Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
				Snapshot: func() *plans.Snapshot { return snap },
			})
			for i, s := range steps {
				ids[0].Store(s.first)
				ids[1].Store(s.second)
				if i == 0 && d.ID(slug) != s.claim {
					t.Errorf("a request before the first round names %q, want %q", d.ID(slug), s.claim)
				}
				d.recordAll(t.Context())
				var recorded string
				err := pool.QueryRow(t.Context(), `SELECT coalesce(database_id, '') FROM queengate.cells WHERE slug = $1`, slug).Scan(&recorded)
				if claim := d.ID(slug); err != nil || claim != s.claim || recorded != s.recorded {
					t.Errorf("step %d: tokens name %q, and %q is recorded (%v); want %+v", i, claim, recorded, err, s)
				}
			}
		})
	}
}
