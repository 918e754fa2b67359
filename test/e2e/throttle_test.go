package e2e

import (
	"testing"
)

func TestDuplicatesDoNotUseUpTheMonth(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, `{"monthly_msgs_quota":5}`)
	item := func(id string) m { return m{"queue": "q", "payload": 1, "transactionId": id} }
	for range 6 {
		c.push(t, m{"items": []m{item("a")}})
	}
	c.push(t, m{"items": []m{item("a"), item("b"), item("b")}})
	twice := m{"operations": []m{{"type": "push", "items": []m{item("c"), item("c")}}}}
	if r := c.call(t, "POST", "/api/v1/transaction", twice); r.status != 200 {
		t.Fatalf("got %d %s", r.status, r.body)
	}
	r := c.call(t, "POST", "/api/v1/push", items("q", "p", "d", 3))
	if e := r.refusal(t); r.status != 403 || e.Limit == nil || e.Limit.Used != 3 {
		t.Fatalf("got %d %s, want 3 messages used", r.status, r.body)
	}
}
