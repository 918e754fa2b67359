package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestRestrictedKeyReadsOnlyItsOwnQueues(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	for _, queue := range []string{"in", "out", "secret"} {
		c.call(t, "POST", "/api/v1/push", m{"items": []m{{"queue": queue, "transactionId": "job", "payload": "contents"}}}).shows(t, 201)
		c.ack(t, []m{ackOf(c.pop(t, queue, "wait=true&subscriptionMode=all&consumerGroup=g").Messages[0], "dlq")}, "g")
	}
	for scopes, seesPayloads := range map[string]bool{`["read"]`: false, `["read", "consume"]`: true} {
		team := key(c.asOperator(t).want(201, "POST /clusters/"+c.slug+"/keys",
			`{"name": "team", "scopes": `+scopes+`, "only": {"produce": ["out"], "consume": ["in"]}}`).text("key"))
		for _, path := range []string{"/jobs?state=dead", "/messages?limit=9", "/messages/search?q=job", "/dlq?limit=9"} {
			for _, queue := range []string{"in", "out"} {
				body := string(c.call(t, "GET", "/api/v1"+path+"&queue="+queue, nil, team).body)
				if strings.Count(body, `"job"`) != 1 || strings.Contains(body, "secret") || strings.Contains(body, "contents") != (seesPayloads && queue == "in") {
					t.Errorf("%s of %s with %s: %s", path, queue, scopes, body)
				}
			}
			for _, filter := range []string{"", "&queue=secret", "&queue=in&queue=secret", "&Queue=in&queue="} {
				c.call(t, "GET", "/api/v1"+path+filter, nil, team).shows(t, 403)
			}
		}
	}
}

func TestRestrictedKeyManagesTheDelayedJobsOfItsOwnQueues(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	const contents = "ImNvbnRlbnRzIg=="
	for _, queue := range []string{"in", "out", "secret"} {
		push := m{"op": "push", "queue": queue, "txn": "job", "payload": contents, "delayMs": 3_600_000}
		c.call(t, "POST", "/api/v1/timers", []m{push}).shows(t, 200)
	}
	team := key(c.asOperator(t).want(201, "POST /clusters/"+c.slug+"/keys",
		`{"name": "team", "scopes": ["read", "consume"], "only": {"produce": ["out"], "consume": ["in"]}}`).text("key"))
	for _, path := range []string{"/jobs?state=delayed&queue=%s", "/messages/search?q=job&queue=%s", "/timers/%s/" + wire.DelayedPushKey("Default", "job")} {
		for _, queue := range []string{"in", "out"} {
			body := string(c.call(t, "GET", "/api/v1"+fmt.Sprintf(path, queue), nil, team).body)
			if strings.Count(body, `"job"`) != 1 || (strings.Contains(body, "contents") || strings.Contains(body, contents)) != (queue == "in") {
				t.Errorf("%s of %s: %s", path, queue, body)
			}
		}
		c.call(t, "GET", "/api/v1"+fmt.Sprintf(path, "secret"), nil, team).shows(t, 403)
	}
	for queue, status := range map[string]int{"in": 200, "out": 403, "secret": 403} {
		c.call(t, "POST", "/api/v1/queues/"+queue+"/jobs/cancel", m{"transactionId": "job"}, team).shows(t, status)
	}
}
