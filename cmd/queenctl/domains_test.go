package main

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestDomainsAreAddedVerifiedAndRemoved(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	name := c.cluster + ".example"
	c.fails("want a host name", "domains", "add", c.cluster, "https://"+name)
	d := decode[wire.Domain](c, "domains", "add", c.cluster, name)
	c.prints("_queengate."+name+" TXT "+d.TXTValue, "domains", "records", c.cluster, name)
	c.prints(name+" pending", "domains", "list", c.cluster)

	// The shared server would ask the system's resolver about a pending domain. test/e2e tests the lookup.
	db, err := pgx.Connect(t.Context(), stack.Shared(t).Up.Credentials.PostgresDSN)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close(t.Context())
	if _, err := db.Exec(t.Context(), `SELECT queengate.verify_domain(id, $2) FROM queengate.clusters WHERE slug = $1`, c.cluster, name); err != nil {
		t.Fatal(err)
	}
	c.prints(name+" verified", "domains", "verify", c.cluster, name)

	c.fails("--yes", "domains", "remove", c.cluster, name)
	c.ok("domains", "remove", c.cluster, name, "--yes")
	if left := decode[[]wire.Domain](c, "domains", "list", c.cluster); len(left) != 0 {
		t.Errorf("after removal: got %+v", left)
	}
}
