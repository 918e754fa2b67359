//go:build system

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestDeadLettersCountAsStorageAndNeverStopAConsumer(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"max_retained_bytes":20000}`)
	app := c.asTenant(t)
	c.push(t, m{"items": []m{{"queue": "q", "partition": "p", "transactionId": "id", "payload": strings.Repeat("x", 9998)}}})
	const deadLetter = 10_000 + 4096 + len("id"+"q"+"p"+"g0")
	fail := func(group string) {
		ack := ackOf(c.pop(t, "q", "wait=true&subscriptionMode=all&consumerGroup="+group).Messages[0], "dlq")
		ack["error"] = strings.Repeat("e", 1<<20)
		if r := c.ack(t, []m{ack}, group); !r[0].DLQ {
			t.Fatalf("%+v", r)
		}
	}
	fail("g0")
	c.wantRetained(t, 10_000+deadLetter)
	testkit.Eventually(t, time.Minute, "pushes to be refused", func() bool {
		return app.do("POST /api/v1/push", items("other", "p", "a", 1)).status == 403
	})
	before := c.retained(t)
	fail("g1")
	c.wantRetained(t, before+deadLetter)
	app.want(200, "DELETE /api/v1/dlq?queue=q", nil)
	c.wantRetained(t, before-deadLetter)
	testkit.Eventually(t, time.Minute, "pushes to resume", func() bool {
		return app.do("POST /api/v1/push", items("other", "p", "b", 1)).status == 201
	})
}
