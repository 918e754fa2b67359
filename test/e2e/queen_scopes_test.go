package e2e

import (
	"strings"
	"testing"
	"time"
)

// These are the calls of the table "Scopes" on the page of Queen's compatibility.
func TestCallsThatNeedMoreScopesThanInQueen(t *testing.T) {
	t.Parallel()
	s := shared(t)
	c := s.newCluster(t, "")
	usual := s.newKey(t, c.id, []string{"produce", "consume"})
	c.push(t, items("q", "p", "m", 1))
	job := c.pop(t, "q", "wait=true").Messages[0]
	ack := ackOf(job, "completed")
	ack["type"] = "ack"
	for _, call := range []struct {
		route       string
		body        any
		had, needed string
	}{
		{"POST /kv", []m{{"op": "putIfAbsent", "ns": "n", "key": "k", "value": 1, "ttlSeconds": 60}}, "consume", "produce"},
		{"POST /timers", []m{timerIn(time.Hour, "q", "k")}, "consume", "produce"},
		{"GET /timers/q", nil, "", "read"},
		{"GET /timers/q/k", nil, "", "read"},
		{"DELETE /timers/q/k", nil, "consume", "produce"},
		{"POST /ephemeral/configure", m{"queue": "e", "options": m{}}, "", "admin"},
		{"POST /ephemeral/push", m{"queue": "e", "messages": []m{{"payload": 1}}}, "consume", "produce"},
		{"GET /ephemeral/queues/e/depth", nil, "", "read"},
		{"DELETE /ephemeral/queue/e", nil, "", "admin"},
		{"POST /traces", m{"transactionId": ack["transactionId"], "partitionId": ack["partitionId"], "data": 1}, "produce", "consume"},
		{"POST /transaction", m{"operations": []m{ack}}, "produce", "consume"},
	} {
		refused, scopes := usual, []string{"produce", "consume", call.needed}
		if call.had != "" {
			refused, scopes = s.newKey(t, c.id, []string{call.had}), []string{call.had, call.needed}
		}
		method, path, _ := strings.Cut(call.route, " ")
		c.call(t, method, "/api/v1"+path, call.body, key(refused)).shows(t, 403)
		if r := c.call(t, method, "/api/v1"+path, call.body, key(s.newKey(t, c.id, scopes))); r.status >= 300 {
			t.Errorf("%s with %v: got %d %s", call.route, scopes, r.status, r.body)
		}
	}
}
