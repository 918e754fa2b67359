//go:build long

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// pushThousands pushes the ids "N-0" to "N-999" to one partition, for each N from first to below, and requires a status for all.
func (c *movable) pushThousands(api adminClient, first, below int, status string) {
	c.t.Helper()
	for n := first; n < below; n++ {
		for i, r := range decode[[]pushResult](c.t, api.want(201, "POST /api/v1/push", items("ids", "p", fmt.Sprint(n), 1000)).body) {
			if r.Status != status || r.Offset == nil || *r.Offset != int64(1000*n+i) {
				c.t.Fatalf("id %d-%d: got %+v, want %s at %d", n, i, r, status, 1000*n+i)
			}
		}
	}
}

// awaitDedupIndex waits until a cell has indexed an offset of the cluster's partition, and returns the partition's id.
func (c *movable) awaitDedupIndex(cell string, offset int) (partition int64) {
	c.t.Helper()
	testkit.Eventually(c.t, testkit.Patience, "the deduplication index in "+cell, func() bool {
		partition = c.number(cell, fmt.Sprintf(`SELECT coalesce(min(p.id), 0) FROM queen.queues q JOIN queen.log_partitions p ON p.queue_id = q.id
			JOIN queen.dedup_runs r ON r.partition_id = p.id WHERE q.tenant_id = $1 AND r.state = 'ready' AND r.end_offset >= %d`, offset))
		return partition != 0
	})
	return partition
}

// atNewBroker reaches the cluster at a broker with an empty cache, which therefore relies on the index.
func (c *movable) atNewBroker(cell string) adminClient {
	url, _ := c.cells.startBroker(c.t, cell, c.cells.dsn[cell], movePayloadKey)
	return c.atBroker(url, "--cell", cell)
}

// The index stays behind and is deleted there. The next cell builds its own.
func testMoveAndImportKeepIndexedIDs(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.pushThousands(c.api, 0, 5, "queued")
	partition := c.awaitDedupIndex("local", 4095)
	arrived := func(cell string, thousands int) {
		t.Helper()
		c.pushThousands(c.api, 0, thousands, "duplicate")
		c.awaitDedupIndex(cell, 4095)
		restarted := c.atNewBroker(cell)
		c.pushThousands(restarted, 0, thousands, "duplicate")
		c.pushThousands(restarted, thousands, thousands+1, "queued")
	}
	c.moveTo("second")
	if n := c.number("local", fmt.Sprintf(`SELECT count(*) FROM queen.dedup_pages WHERE partition_id = %d AND $1 <> ''`, partition)); n > 0 {
		t.Errorf("the source still has %d pages of the index", n)
	}
	arrived("second", 5)

	file := filepath.Join(t.TempDir(), "ids.qgx")
	s.command("export", "--cluster", c.slug, "--file", file, "--max-pause", "2m").shows(t, 0, "exported")
	c.operator.want(202, "DELETE /clusters/"+c.slug, nil)
	c.operator.awaitStatus(404, "GET /clusters/"+c.slug)
	s.command("import", "--plan", "dedicated-s", "--file", file, "--cell", "local", "--tenant", c.slug).shows(t, 0, "imported")
	c = s.open(t, c.slug)
	arrived("local", 6)
}
