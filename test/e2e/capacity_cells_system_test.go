//go:build system

package e2e

import (
	"path/filepath"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestUnsuitableCellsGetNoCluster(t *testing.T) {
	t.Parallel()
	s := startTwoCells(t)
	op := s.asOperator(t)
	c := s.newMovable(t)
	c.push(t, items("q", "p", "t", 10))

	// Both are shared and empty, so placement would prefer them to the cell local.
	wantAvoided := func(cell, cause string) {
		t.Helper()
		op.do("POST /bootstrap", m{"tenant_slug": uniqueSlug(), "cell": cell}).shows(t, 409, cause)
		op.do("POST /clusters", m{"tenant": c.slug, "slug": uniqueSlug(), "cell": cell}).shows(t, 409, cause)
		op.want(200, "POST /bootstrap", m{"tenant_slug": uniqueSlug()}).has(`{"cell":"local"}`)
	}
	awaitReady := func(cell string) {
		t.Helper()
		op.awaitText("/cells/"+cell+"/brokers", `"state":"ready"`)
	}
	rescue, _ := s.startBroker(t, "rescue", pgtest.DSN(t, migrations.Broker), "QUEENGATE_BROKER_RESCUE=true")
	op.want(201, "POST /cells", m{"slug": "rescue", "base_url": rescue})
	awaitReady("rescue")
	wantAvoided("rescue", "is a rescue cell")

	// The test's databases come from one template, so the other cells have passed with the same database id.
	const shared = "use the database of cell local"
	twin, _ := s.startBroker(t, "twin", s.dsn["local"], movePayloadKey)
	op.do("POST /cells", m{"slug": "twin", "base_url": twin}).shows(t, 409, shared)
	op.want(201, "POST /cells", m{"slug": "twin", "base_url": "http://" + testkit.FreeAddr(t)})
	op.do("PATCH /cells/twin", m{"base_url": twin}).shows(t, 409, shared)
	op.do("POST /cells/twin/brokers", m{"url": twin}).shows(t, 409, shared)
	s.exec(t, "SELECT queengate.set_cell('twin', '"+twin+"')") // as if the broker had started after its registration
	awaitReady("twin")
	wantAvoided("twin", shared)

	const tooSmall = "the disk of cell second has 0 bytes left"
	file := filepath.Join(t.TempDir(), "cluster.qgx")
	s.command("export", "--cluster", c.slug, "--file", file, "--max-pause", "2m").shows(t, 0)
	copyOf := []string{"import", "--file", file, "--as-copy", "--tenant", c.slug, "--cluster", "copy", "--cell", "second"}
	op.want(200, "POST /clusters/"+c.slug+"/move/plan", m{"cell": "second"})
	op.want(200, "PATCH /cells/second", m{"capacity_bytes": 1 << 20}) // less than the empty database
	op.do("POST /clusters/"+c.slug+"/move/plan", m{"cell": "second"}).shows(t, 409, tooSmall)
	op.do("POST /clusters/"+c.slug+"/move", m{"cell": "second"}).shows(t, 409, tooSmall)
	s.command(append(copyOf, "--plan", "dedicated-s")...).shows(t, 1, tooSmall)
	c.awaitState(c.startMove(m{"cell": "second", "force": true}), "done")

	op.want(200, "PATCH /cells/second", m{"capacity_bytes": 1 << 30})
	s.command("import", "--file", file, "--check").shows(t, 0, `on plan "dedicated-s"`)
	s.command(copyOf...).shows(t, 2, "--plan is required")
	s.command(append(copyOf, "--plan", "dedicated-s")...).shows(t, 0, "imported cluster copy")
}
