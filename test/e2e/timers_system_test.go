//go:build system

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

// startEncrypting starts a private system with an encryption key.
func startEncrypting(t *testing.T) *cluster {
	s := start(t, stack.Options{Env: []string{"QUEENGATE_BROKER_ENCRYPTION_KEY=" + strings.Repeat("0123456789abcdef", 4)}})
	return s.newCluster(t, "")
}

func TestTimersPausedAndWithdrawn(t *testing.T) {
	t.Parallel()
	c := startEncrypting(t)
	c.maintain(t, m{"timers_fire": true})
	c.call(t, "POST", timersPath, []m{timerIn(0, "q", "a"), timerIn(0, "q", "b"), timerIn(0, "q", "c")}).shows(t, 200)
	c.call(t, "GET", "/api/v1/pop/queue/q?wait=true&timeout=300", nil).shows(t, http.StatusNoContent)

	c.maintain(t, m{"timers_schedule": true})
	mixed := []m{{"op": "cancel", "queue": "q", "timerKey": "a"}, timerIn(0, "q", "d")}
	r := c.call(t, "POST", timersPath, mixed)
	if r.shows(t, 503, `"code":"timers_disabled"`); r.header.Get(wire.HeaderTimersHint) == "" {
		t.Error("the refusal of a mixed request has no hint")
	}
	c.exec(t, `UPDATE queengate.plans SET features = features - 'timers'`)
	c.settle(t)
	c.call(t, "POST", timersPath, mixed).shows(t, 403, `"code":"feature_gated"`)
	c.call(t, "POST", timersPath, []m{{"op": "push", "queue": "q", "txn": "e", "payload": "MQ==", "delayMs": 1}}).shows(t, 403, "a delayed push also needs")
	c.call(t, "POST", timersPath, mixed[:1]).shows(t, 200, `"cancelled"`)
	c.call(t, "DELETE", timersPath+"/q/b", nil).shows(t, 200, `"cancelled"`)

	c.maintain(t, m{"timers_fire": false})
	c.call(t, "GET", "/api/v1/pop/queue/q?wait=true&partitions=9", nil).shows(t, 200, `"transactionId"`, `"transactionId":"c"`)
}

func TestHeadersAndIDsSurviveEveryPath(t *testing.T) {
	t.Parallel()
	c := startEncrypting(t)
	sdk, ctx := c.sdk(t, c.full), t.Context()
	const headers = `"headers":{"kind":"classified"}`
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// Each source stores an item and returns its message id, if that is known in advance.
	sources := map[string]func(client.Item) string{
		"push":        func(it client.Item) string { check(sdk.Push(ctx, it)); return "" },
		"transaction": func(it client.Item) string { check(sdk.Transaction().Push(it).Commit(ctx)); return "" },
		"spool": func(it client.Item) string {
			c.maintain(t, m{"push": true})
			defer c.maintain(t, m{"push": false})
			if results, err := sdk.WithSpool().Push(ctx, it); err != nil || results[0].Status != wire.Buffered {
				t.Fatal(results, err)
			}
			return ""
		},
		"timer": func(it client.Item) string {
			check(sdk.Schedule(ctx, client.Timer{Key: "k", Delay: time.Hour, Item: it}))
			c.call(t, "GET", timersPath+"/"+it.Queue+"/k", nil).shows(t, 200, headers, `"payload":"Nw=="`)
			results, err := sdk.Schedule(ctx, client.Timer{Key: "k", Item: it})
			check(nil, err)
			return results[0].MessageID.String()
		},
	}
	deadLetterNext := func(queue string) client.Message {
		t.Helper()
		got, err := sdk.Pop(ctx, queue, client.PopOptions{Wait: 30 * time.Second})
		if err != nil || len(got) != 1 || got[0].Headers["kind"] != "classified" || string(got[0].Data) != "7" {
			t.Fatalf("%s: %+v, %v", queue, got, err)
		}
		c.ack(t, []m{{"transactionId": got[0].TransactionID, "partitionId": got[0].PartitionID, "leaseId": got[0].LeaseID, "status": "dlq"}}, nil)
		return got[0]
	}
	for _, encrypted := range []bool{true, false} {
		for source, store := range sources {
			queue := fmt.Sprint(source, "-", encrypted)
			c.call(t, "POST", "/api/v1/configure", m{"queue": queue, "options": m{"encryptionEnabled": encrypted}}).shows(t, 200)
			promised := store(client.Item{Queue: queue, TransactionID: "t", Payload: 7, Headers: &client.Headers{"kind": "classified"}})
			first := deadLetterNext(queue)
			if promised != "" && first.ID != promised {
				t.Errorf("%s: id %s, promised %s", queue, first.ID, promised)
			}
			c.call(t, "POST", "/api/v1/fetch", m{"entries": []m{{"queue": queue, "offset": 0}}}).shows(t, 200, headers)
			for _, path := range []string{"/api/v1/messages?queue=" + queue, "/api/v1/messages/" + first.PartitionID + "/t", "/api/v1/dlq?queue=" + queue} {
				c.call(t, "GET", path, nil).shows(t, 200, headers, first.ID)
				if r := c.call(t, "GET", path, nil, key(c.read)); strings.Contains(string(r.body), "classified") {
					t.Errorf("%s shows headers without the payload scope", path)
				}
			}
			c.call(t, "POST", "/api/v1/messages/"+first.PartitionID+"/t/retry", nil).shows(t, 200)
			deadLetterNext(queue)
			check(sdk.Redrive(ctx, client.RedriveRequest{DeadLetterFilter: client.DeadLetterFilter{Queue: queue}}))
			deadLetterNext(queue)
			if got := decode[m](t, c.call(t, "GET", "/api/v1/resources/queues/"+queue, nil).body)["retainedBytes"]; got != float64(3*len("7,"+headers)) {
				t.Errorf("%s: %v retained bytes", queue, got)
			}
		}
		var readable bool
		check(nil, c.db.QueryRow(ctx, `SELECT bool_or(blob LIKE '%classified%')
			FROM (SELECT blob FROM queen.log_segments UNION ALL SELECT payload FROM queen.log_dlq) stored`).Scan(&readable))
		if readable == encrypted {
			t.Errorf("encrypted %t, headers readable in the database %t", encrypted, readable)
		}
	}
}
