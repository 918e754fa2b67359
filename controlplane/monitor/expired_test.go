package monitor

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"
)

func TestExpiredMessagesAreReportedOnceAnHour(t *testing.T) {
	w := newWorld(t)
	h, m := w.listen(w.acme, "{messages.expired}"), w.gateway()
	w.must(w.cache.Load(t.Context()))
	var asked string
	checkAfter := func(d time.Duration, history string) error {
		w.serve = func(cluster, path string) string {
			if routeOf(path) != "analytics/retention" {
				return respond(path, "[]", "", "")
			}
			if asked, _ = url.QueryUnescape(path); cluster != "acme" {
				t.Errorf("read the history of cluster %s, which no webhook watches", cluster)
			}
			return history
		}
		w.advance(d)
		return w.check(m)
	}
	var rows []string
	for i := range maxExpiredQueues + 2 {
		rows = append(rows, fmt.Sprintf(`{"queueName":"q%d","unfinishedMsgs":%[1]d}`, i))
	}
	expired := `{"totals":{"unfinishedMsgs":5151},"rows":[` + strings.Join(rows, ",") + `]}`

	if checkAfter(0, `{"rows":`) == nil {
		t.Error("a truncated response was accepted")
	}
	unread := asked
	w.must(checkAfter(5*time.Minute, expired))
	w.must(checkAfter(30*time.Minute, expired))
	w.must(checkAfter(31*time.Minute, `{"totals":{"unfinishedMsgs":0}}`))
	h.want("type, data->'unfinished', data->'queues'->'q101', data->'queues'->'q2', data->'queues'->'q1'", "messages.expired 5151 101 2")
	period := w.query("SELECT 'from=' || unnest(ARRAY[data->>'from', data->>'to']) FROM queengate.webhook_deliveries")
	if len(period) != 2 || !strings.Contains(unread, period[0]) || !strings.Contains(asked, period[1]) {
		t.Errorf("the event's period %q must start as the failed read %s does, and end where %s starts", period, unread, asked)
	}
}
