//go:build compat

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// Today's broker splits a large push, and the released one does not. Each must recognize and deliver what the other has stored.
func TestReleasedAndCurrentBrokersShareLargePushes(t *testing.T) {
	const messages = 30
	db := pgtest.New(t)
	old, today := brokersOn(t, lastRelease(t), db.Config().ConnString())
	payload := func(i int) string { return fmt.Sprintf(`"%d%s"`, i, strings.Repeat("x", 10_000)) }
	for queue, c := range map[string]struct {
		writer, reader func(method, path, body string) reply
		segments       int
	}{
		"split":   {today, old, 3},
		"unsplit": {old, today, 1},
	} {
		items := make([]string, messages)
		for i := range items {
			items[i] = fmt.Sprintf(`{"queue":%q,"transactionId":"m%d","payload":%s}`, queue, i, payload(i))
		}
		push := `{"items":[` + strings.Join(items, ",") + `]}`
		c.writer("POST", "/push", push).shows(t, 201)
		if retry := c.reader("POST", "/push", push); strings.Count(string(retry.body), `"duplicate"`) != messages {
			t.Errorf("%s: the retry got %s", queue, retry.body)
		}

		var segments int
		noError(t, db.QueryRow(t.Context(), `SELECT p.segments FROM queen.log_partitions p JOIN queen.queues q ON q.id = p.queue_id
			WHERE q.name = $1`, queue).Scan(&segments))
		got := decode[apitest.Popped](t, c.reader("GET", "/pop/queue/"+queue+"?batch=100&wait=true", "").body).Messages
		if segments != c.segments || len(got) != messages {
			t.Fatalf("%s: %d messages from %d segments, want %d from %d", queue, len(got), segments, messages, c.segments)
		}
		for i, message := range got {
			if string(message.Data) != payload(i) {
				t.Errorf("%s: message %d is %.20s", queue, i, message.Data)
			}
		}
	}
}
