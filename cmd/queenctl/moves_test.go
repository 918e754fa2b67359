//go:build system

package main

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// addCell starts a cell of one broker. It is dedicated, so that the clusters of other tests are not placed on it.
func (c *cli) addCell(slug string) (remove func()) {
	broker := stack.Shared(c.t).NewBroker(c.t, slug, pgtest.DSN(c.t, migrations.Broker), payloadKey)
	stack.StartServers(c.t, broker)
	c.ok("cells", "create", slug, "--brokers", "http://"+broker.Addr, "--class", "dedicated")
	c.t.Cleanup(func() { broker.Kill() })
	return func() { c.ok("cells", "delete", slug, "--yes") }
}

// Not parallel, because other tests expect one cell.
func TestMoveAndDrain(t *testing.T) {
	c := newCLI(t)
	remove := c.addCell("spare")
	defer remove()
	c.fails("needs a shared cell", "clusters", "move", c.cluster, "spare")
	c.prints(c.cluster+" local spare", "clusters", "move", c.cluster, "spare", "--force", "--dry-run")
	stdout, stderr, status := c.run("clusters", "move", c.cluster, "spare", "--force", "--wait", "--rate", "1MiB", "--max-pause", "2m")
	if status != 0 || !contains(stdout, "local spare done 100%") || !contains(stderr, "ephemeral queues are lost") {
		t.Fatalf("status %d\n%s\n%s", status, stdout, stderr)
	}
	job := decode[[]wire.Move](c, "moves", "list", "--cluster", c.cluster)[0].ID.String()
	c.fails("past the point", "moves", "cancel", job)

	c.fails("no cell can take cluster "+c.cluster, "cells", "drain", "spare", "--to", "nowhere", "--yes")
	c.prints(c.cluster+" spare local", "cells", "drain", "spare", "--dry-run")
	c.prints("spare", "cells", "list", "--status", "active")
	c.ok("cells", "update", "spare", "--region", "eu")
	c.fails("no cell of region eu can take", "cells", "drain", "spare", "--dry-run")
	c.prints(c.cluster+" spare local", "cells", "drain", "spare", "--dry-run", "--to", "local")

	// A second command follows the moves of the first.
	var payload strings.Builder // incompressible, so that the copy takes two seconds
	for range 150 {
		payload.WriteString(rand.Text())
	}
	c.ok("push", "q", `"`+payload.String()+`"`)
	c.ok("cells", "drain", "spare", "--to", "local", "--yes", "--rate", "1KiB", "--max-pause", "2m")
	c.ok("cells", "drain", "spare", "--yes", "--wait")
	if job := decode[[]wire.Move](c, "moves", "list", "--cluster", c.cluster)[0]; job.From != "spare" || job.State != "done" {
		t.Errorf("the command returned before the move had finished: %+v", job)
	}
	c.prints("spare", "cells", "list", "--status", "draining")
}

// Not parallel, because other tests expect one cell.
func TestPlacementAndForcedDrainsChooseSuitableCells(t *testing.T) {
	for _, slug := range []string{"leaving", "idle"} {
		defer operatorCLI(t).addCell(slug)()
	}
	c := newCLI(t, "--cell", "leaving")
	defer c.ok("cells", "drain", "leaving", "--to", "local", "--force", "--yes", "--wait")
	newCLI(t) // so that local has more load than idle
	wantDrain := func(target, warning string, flags ...string) {
		t.Helper()
		stdout, stderr, status := c.run(append([]string{"cells", "drain", "leaving", "--force", "--dry-run"}, flags...)...)
		if status != 0 || !contains(stdout, "leaving "+target) || !contains(stderr, warning) || warning == "" && contains(stderr, "Warning") {
			t.Errorf("want the target %s and the warning %q, got status %d\n%s\n%s", target, warning, status, stdout, stderr)
		}
	}
	wantDrain("local", "")
	wantDrain("idle", "cell idle is dedicated, but gets 1 cluster of another class", "--to", "idle")
	c.ok("cells", "update", "idle", "--class", "shared", "--disk", "1000GiB")
	wantDrain("idle", "")
	c.ok("cells", "update", "idle", "--disk", "1MiB")
	wantDrain("local", "")
	wantDrain("idle", "cell idle will fill about", "--to", "idle")

	c.ok("cells", "update", "leaving", "--disk", "1MiB")
	if got := decode[wire.Cluster](c, "clusters", "create", c.cluster+"-placed", "--tenant", c.cluster); got.Cell != "local" {
		t.Errorf("a new cluster went to the full cell %s", got.Cell)
	}
	if got := decode[wire.Cluster](c, "clusters", "create", c.cluster+"-named", "--tenant", c.cluster, "--cell", "leaving"); !contains(got.Warning, "cell leaving fills") {
		t.Errorf("a new cluster in a full cell has the warning %q", got.Warning)
	}
}
