//go:build long

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// largePushItems makes three segments of one push.
const largePushItems = 30

func largePayload(n int) string { return fmt.Sprint(n, strings.Repeat("x", 10_000)) }

// largePush returns the request with the given number, whose messages are numbered as their offsets.
func largePush(number int) m {
	items := make([]m, largePushItems)
	for i := range items {
		n := number*largePushItems + i
		items[i] = m{"queue": "large", "transactionId": fmt.Sprint("m", n), "payload": largePayload(n)}
	}
	return m{"items": items}
}

// consumeLarge completes the messages of largePush from first to below, which must come in order.
func (c *movable) consumeLarge(first, below int) {
	c.t.Helper()
	for next := first; next < below; {
		popped := c.pop(c.t, "large", fmt.Sprint("wait=true&batch=", min(below-next, 100))).Messages
		if len(popped) == 0 {
			c.t.Fatalf("message %d of %d is missing", next, below)
		}
		for _, message := range popped {
			if string(message.Data) != `"`+largePayload(next)+`"` {
				c.t.Fatalf("message %d is %.20s", next, message.Data)
			}
			next++
		}
		c.ack(c.t, []m{ackOf(popped[len(popped)-1], "completed")}, nil)
	}
}

// The segments of a large push have one creation time. Such pushes go on during a move, and the cursor is inside the first.
func testMoveAndImportKeepSplitPushes(t *testing.T, s *twoCells) {
	c := s.newMovable(t)
	c.push(t, largePush(0))
	const consumed = largePushItems / 2
	c.consumeLarge(0, consumed)

	pushes, id := 1, c.startMove(m{"cell": "second"})
	testkit.Eventually(t, 3*time.Minute, "the end of the move", func() bool {
		c.push(t, largePush(pushes))
		pushes++
		return decode[wire.Move](t, c.operator.get("/moves/"+id).body).FinishedAt != nil
	})
	c.awaitState(id, "done")
	arrived := func(cell string) {
		t.Helper()
		segments := c.number(cell, `SELECT p.segments FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
			WHERE q.tenant_id = $1 AND q.name = 'large'`)
		if segments != int64(3*pushes) {
			t.Errorf("cell %s has %d segments of %d pushes", cell, segments, pushes)
		}
		for number := range pushes {
			for i, result := range c.push(t, largePush(number)) {
				if result.Status != "duplicate" || *result.Offset != int64(number*largePushItems+i) {
					t.Fatalf("item %d of push %d again in cell %s: %+v", i, number, cell, result)
				}
			}
		}
	}
	arrived("second")

	file := filepath.Join(t.TempDir(), "large.qgx")
	s.command("export", "--cluster", c.slug, "--file", file, "--max-pause", "2m").shows(t, 0, "exported")
	c.operator.want(202, "DELETE /clusters/"+c.slug, nil)
	c.operator.awaitStatus(404, "GET /clusters/"+c.slug)
	s.command("import", "--plan", "dedicated-s", "--file", file, "--cell", "local", "--tenant", c.slug).shows(t, 0, "imported")
	c = s.open(t, c.slug)
	arrived("local")
	c.consumeLarge(consumed, pushes*largePushItems)
}
