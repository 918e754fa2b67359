package mail

import (
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

// world is a control database with the tenants acme and rival, each with a cluster of the same name.
type world struct {
	t           *testing.T
	pool        *pgxpool.Pool
	acme, rival uuid.UUID // the clusters
}

func newWorld(t *testing.T) *world {
	t.Parallel()
	w := &world{t: t, pool: pgtest.New(t, migrations.Gateway)}
	w.query("SELECT queengate.create_cell('eu', 'http://cell.invalid')")
	const create = "SELECT queengate.create_cluster(queengate.create_tenant($1), $1, 'free', 'eu')"
	w.acme, w.rival = uuid.MustParse(w.query(create, "acme")[0]), uuid.MustParse(w.query(create, "rival")[0])
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// query returns a statement's only column.
func (w *world) query(sql string, args ...any) []string {
	w.t.Helper()
	rows, _ := w.pool.Query(w.t.Context(), sql, args...)
	values, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		v, err := pgx.RowTo[pgtype.Text](row) // a void function may return NULL
		return v.String, err
	})
	w.must(err)
	return values
}

// hook is a webhook whose deliveries stay queued.
type hook struct {
	*world
	id uuid.UUID
}

// hook creates a webhook of a cluster, or the operator's for nil.
func (w *world) hook(cluster any) hook {
	h := hook{w, uuid.New()}
	w.query("SELECT queengate.create_webhook($1, $2, 'https://hook.invalid', NULL, true, 'secret')", h.id, cluster)
	return h
}

// want compares some columns of the webhook's deliveries, oldest first.
func (h hook) want(columns string, want ...string) {
	h.t.Helper()
	wantRows(h.t, h.query("SELECT concat_ws(' ', "+columns+") FROM queengate.webhook_deliveries WHERE webhook_id = $1 ORDER BY created_at", h.id), want...)
}
