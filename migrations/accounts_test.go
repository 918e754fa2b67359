package migrations_test

import (
	"testing"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
)

func TestNoStatementGrantsPastTheCheck(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	w.exec("SELECT queengate.grant_cluster_role($1, 'rob@rival.example', 'viewer')", w.rivalOne)
	w.exec("UPDATE queengate.users SET password_exposed_to = gen_random_uuid() WHERE tenant_id = $1", w.rival)
	for _, sql := range []string{
		"SELECT queengate.set_operator('rob@rival.example', true)",
		"SELECT queengate.bootstrap_tenant('rival', NULL, 'rival-one', 'dev', 'eu1', 'rob@rival.example')",
		"UPDATE queengate.users SET is_operator = true",
		"UPDATE queengate.cluster_roles SET role = 'admin'",
		"INSERT INTO queengate.cluster_roles SELECT tenant_id, user_id, cluster_id, 'consumer' FROM queengate.cluster_roles",
	} {
		if _, err := w.pool.Exec(t.Context(), sql); pg.State(err) != "55000" {
			t.Errorf("%s: %v, want a refusal", sql, err)
		}
	}
	w.exec("SELECT queengate.grant_cluster_role($1, 'rob@rival.example', 'viewer')", w.rivalOne)
	w.exec("SELECT queengate.recover_operator('rob@rival.example', repeat('x', 20), false)") // it sets a new password
}

func TestAddressesIgnoreTheLocale(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	// A function runs under the collation of its arguments, as it would under a database's default.
	for _, collation := range []string{"C", "tr-x-icu"} {
		got := scan[string](w, `SELECT queengate.stored_email('IRIS@example.com' COLLATE "`+collation+`") || ' '
			|| queengate.stored_email('ÉLISE@example.com' COLLATE "`+collation+`")`)
		if want := "iris@example.com élise@example.com"; got != want {
			t.Errorf("%s: got %s, want %s", collation, got, want)
		}
	}
}
