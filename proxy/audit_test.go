package proxy

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/audit"
)

func TestAuditNamesTokensAndUnknownOutcomes(t *testing.T) {
	t.Parallel()
	// Without a database, a flush writes the entries to the file.
	pool, err := pgxpool.New(t.Context(), "host=/nonexistent")
	if err != nil {
		t.Fatal(err)
	}
	pool.Close()
	file := filepath.Join(t.TempDir(), "audit.json")
	entries, p := audit.New(slog.New(slog.DiscardHandler), pool, file), newProvider(t)
	w := setup(t, options{
		audit: entries, external: p.external(),
		contents: func(w *world) {
			issuer := p.issuer(w)
			issuer.Rules[0].Roles = []plans.Role{plans.RoleAdmin}
			w.contents.Issuers = []*plans.Issuer{issuer}
		},
		broker: func(ctx *fasthttp.RequestCtx) {
			if _, outcome, failed := strings.Cut(string(ctx.Path()), "/fails-"); failed {
				ctx.SetStatusCode(fasthttp.StatusServiceUnavailable)
				fmt.Fprintf(ctx, `{"outcome":%q}`, outcome)
			}
		},
	})
	for _, queue := range []string{"orders", "fails-none", "fails-unknown"} {
		w.ask(strings.Replace(w.head("DELETE", "/api/v1/resources/queues/"+queue), w.key, p.token("orders"), 1))
	}
	_ = entries.Flush(t.Context())
	var saved []audit.Entry
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &saved) != nil {
		t.Fatalf("%s: %v", text, err)
	}
	var got []string
	for _, e := range saved {
		got = append(got, fmt.Sprint(e.Kind, " ", e.Name, " ", e.Target, " ", e.Meta["outcome"]))
	}
	if want := []string{"token ci:job/7 orders <nil>", "token ci:job/7 fails-unknown unknown"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
