package broker

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/protocol/usagewire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

func TestOnlyTenantsWithChangedStorageAreListed(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m := newMint(t)
	as := func(tenant uuid.UUID) []string {
		return []string{wire.HeaderTenant, tenant.String(), "Authorization", m.token(wire.CellClaims{Tenant: tenant, Access: wire.AccessAdmin})}
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// On a shared server, the transactions of other tests would hold the cursor back.
	pool, err := pg.Open(t.Context(), pg.Config{DSN: pgtest.NewServer(t, nil).DSN(), MaxConn: 8})
	check(err)
	t.Cleanup(pool.Close)
	check(migrations.Apply(t.Context(), pool.Config().ConnConfig, migrations.Broker))
	w := serve(t, pool, m.tenancy)
	list := func(since usagewire.Cursor) (c usagewire.Changes) {
		body, err := json.Marshal(usagewire.ChangesRequest{ChangedSince: &since})
		check(err)
		a := w.do("POST", "/internal/v1/tenants/usage", string(body), "Authorization", m.token(wire.CellClaims{Access: wire.AccessInternal}))
		check(json.Unmarshal([]byte(a.want(t, 200).body), &c))
		return c
	}
	fold := func() {
		_, err := w.pool.Exec(t.Context(), "SELECT queen.fold_usage()")
		check(err)
	}
	const push = `{"items":[{"queue":"a","payload":1}]}`
	tenant := uuid.New()
	w.push(push, as(tenant)...)
	w.push(push, as(uuid.New())...)
	var cursor usagewire.Cursor
	for i, change := range []func(){
		func() { w.push(push, as(tenant)...) },
		func() { w.do("DELETE", "/api/v1/resources/queues/a", "", as(tenant)...).want(t, 200) },
		func() { // a KV write that commits after the cursor was taken
			tx, err := w.pool.Begin(t.Context())
			check(err)
			defer func() { check(tx.Commit(t.Context())) }()
			_, err = tx.Exec(t.Context(), "INSERT INTO queen.kv_usage VALUES ($1, 0, 1, 10)", tenant)
			check(err)
			cursor = list(cursor).Next
		},
	} {
		testkit.Eventually(t, testkit.Patience, "no tenant to be listed", func() bool {
			fold()
			c := list(cursor)
			cursor = c.Next
			return c.Complete && len(c.Changed) == 0
		})
		for _, step := range []func(){change, fold} {
			step()
			if c := list(cursor); !c.Complete || !slices.Equal(c.Changed, []uuid.UUID{tenant}) {
				t.Errorf("change %d: got %+v, want only %s", i, c, tenant)
			}
		}
	}
	for name, since := range map[string]usagewire.Cursor{
		"first request":  {},
		"another server": {ServerStart: cursor.ServerStart - 1, Transaction: cursor.Transaction},
		"in the future":  {ServerStart: cursor.ServerStart, Transaction: cursor.Transaction + 1e9},
	} {
		if c := list(since); c.Complete || c.Next.ServerStart != cursor.ServerStart {
			t.Errorf("%s: got %+v, want an incomplete list and a new cursor", name, c)
		}
	}
}
