package broker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// Each request is repeated while commits wait for the standby. Cancelling the wait gives an unknown outcome, which a request that
// has not waited cannot report.
func TestARepeatedWriteWaitsForTheStandby(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, server, _ := beside(t, 8, unprobed)
	w.unordered(`"leaseTime":600`)
	w.pushNumbered("p", 1)
	job := w.job("")
	leased := func(queue string) message {
		w.one(queue, "1")
		return w.pop(queue + "?wait=true&timeout=20000").Messages[0]
	}
	ack := func(m message) string {
		return fmt.Sprintf(`{"transactionId":%q,"partitionId":%q,"leaseId":%q}`, m.TransactionID, m.PartitionID, m.LeaseID)
	}
	w.one("deleted", "1")
	writes := []struct{ method, path, body string }{
		{"POST", "/api/v1/ack", ack(job)},
		{"POST", "/api/v1/ack", ack(leased("acked"))},
		{"POST", "/api/v1/transaction", `{"operations":[` + ackOp(leased("source"), "completed", "") + `]}`},
		{"POST", "/api/v1/transaction", `{"operations":[` + pushOp("sink", "1") + `]}`},
		{"POST", "/api/v1/transaction", `{"operations":[` + pushOp("sink", "2") + `],"kv":[{"op":"put","ns":"n","key":"a","value":1,"forever":true}]}`},
		{"POST", "/api/v1/transaction", `{"operations":[],"kv":[{"op":"putIfAbsent","ns":"n","key":"b","value":1,"forever":true,"required":true}]}`},
		{"POST", "/api/v1/kv", `[{"op":"putIfAbsent","ns":"n","key":"c","value":1,"forever":true}]`},
		{"DELETE", "/api/v1/kv/n/a", ""},
		{"POST", "/api/v1/locks", `{"operations":[{"op":"acquire","name":"l","owner":"me","ttlSeconds":600}]}`},
		{"POST", "/streams/v1/queries", `{"name":"s","source_queue":"source","config_hash":"h"}`},
		{"DELETE", "/api/v1/resources/queues/deleted", ""},
		{"DELETE", "/api/v1/dlq?queue=q", ""},
	}
	for _, r := range writes {
		w.do(r.method, r.path, r.body).want(t, 200)
	}
	server.StallCommits()
	defer server.ResumeCommits()
	for _, r := range writes {
		done := make(chan answer, 1)
		go func() { done <- w.do(r.method, r.path, r.body) }()
		testkit.Eventually(t, testkit.Patience, "a response", func() bool {
			server.Exec("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
			return len(done) > 0
		})
		if a := <-done; a.status != 503 || !strings.Contains(a.body, `"outcome":"unknown"`) {
			t.Errorf("%v: got %d %s, want 503 with an unknown outcome", r, a.status, a.body)
		}
	}
	w.do("GET", "/api/v1/kv/n/c", "").want(t, 200) // a read does not wait
}
