package e2e

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const quotedPayload = "cardofann"

// failingCluster has a dead letter at offset 0 and a retrying job at offset 1, whose errors both quote quotedPayload.
func failingCluster(t *testing.T) (c *cluster, partitionID string) {
	c = shared(t).newCluster(t, "")
	c.push(t, items("q", "p", "t", 2))
	for _, status := range []string{"dlq", "failed"} {
		msg := c.pop(t, "q", "batch=1&wait=true").Messages[0]
		ack := ackOf(msg, status)
		ack["error"] = "invalid literal " + quotedPayload
		c.ack(t, []m{ack}, "")
		partitionID = msg.PartitionID
	}
	return c, partitionID
}

func TestErrorTextsAreShownOnlyWithPayloads(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c, partition := failingCluster(t)
	monitor, reader := c.newKey(t, c.id, []string{"read"}), c.newKey(t, c.id, []string{"read:payload"})
	c.settle(t)
	started := c.call(t, "POST", "/api/v1/dlq/redrive", m{"queue": "q", "partition": "none", "filter": m{"error": quotedPayload}})
	redrive := decode[struct{ ID string }](t, started.body).ID
	queries := map[wire.Op][]string{
		wire.OpListMessages:         {"?status=dead_letter", "?status=retrying", "?queue=q"},
		wire.OpListJobs:             {"?queue=q&state=retrying", "?queue=q&state=dead"},
		wire.OpDeadLetterSignatures: {"?queue=q"},
		wire.OpSearchMessages:       {"?q=t-0", "?q=t-1"},
	}
	shows := map[wire.Op]bool{}
	for _, job := range []string{"0", "1"} {
		fill := strings.NewReplacer(":queue", "q", ":partition", partition, ":transaction", "t-"+job, ":offset", job,
			":group", wire.QueueModeGroup, ":id", redrive)
		for _, r := range wire.Routes {
			if r.Class != wire.ClassRead {
				continue
			}
			for _, query := range append(queries[r.Op], "") {
				path := fill.Replace(r.Pattern) + query
				quotes := strings.Count(string(c.call(t, r.Method, path, nil, key(reader)).body), quotedPayload)
				if quotes > 0 {
					shows[r.Op] = true
				}
				body := string(c.call(t, r.Method, path, nil, key(monitor)).body)
				if strings.Contains(body, quotedPayload) || strings.Count(body, wire.ErrorWithheld) != quotes {
					t.Errorf("%s: got %s, want %d withheld texts", path, body, quotes)
				}
			}
		}
	}
	want := []wire.Op{
		wire.OpListGroups, wire.OpListMessages, wire.OpGetMessage, wire.OpListDeadLetters, wire.OpListRedrives, wire.OpRedriveStatus,
		wire.OpDeadLetterSignatures, wire.OpSearchMessages, wire.OpGetMessageAt, wire.OpBlockedPartitions, wire.OpListJobs,
	}
	if got := slices.Sorted(maps.Keys(shows)); !slices.Equal(got, want) {
		t.Errorf("the operations %v show error texts, want %v", got, want)
	}
}

func TestAnAdminKeyCannotRecoverErrorTexts(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c, partition := failingCluster(t)
	admin := key(c.newKey(t, c.id, []string{"admin", "audit"}))
	auditor := key(c.newKey(t, c.id, []string{"read:payload", "audit"}))
	c.settle(t)
	for request, status := range map[string]int{
		"GET /dlq?signature=x":            403,
		"DELETE /dlq?queue=q&signature=x": 403,
		`POST /dlq/redrive {"queue":"q","dryRun":true,"filter":{"error":"x"}}`:     403,
		`POST /dlq/redrive {"queue":"q","dryRun":true,"filter":{"signature":"x"}}`: 403,
		`POST /dlq/redrive {"queue":"q","dryRun":true}`:                            200,
	} {
		f := append(strings.SplitN(request, " ", 3), "")
		if r := c.call(t, f[0], "/api/v1"+f[1], f[2], admin); r.status != status {
			t.Errorf("%s: got %d %s, want %d", request, r.status, r.body, status)
		}
	}

	// A client offers the text that it has read as the reason of a dead letter.
	c.call(t, "POST", "/api/v1/messages/"+partition+"/t-1/dlq", m{"error": wire.ErrorWithheld}, admin)
	if body := string(c.call(t, "GET", "/api/v1/dlq", nil).body); strings.Count(body, quotedPayload) != 2 {
		t.Errorf("got %s, want two dead letters with their jobs' errors", body)
	}

	c.call(t, "DELETE", "/api/v1/dlq?queue=q&signature=invalid+literal+"+quotedPayload, nil)
	for _, path := range []string{"/api/console/audit", "/api/console/audit/feed"} {
		testkit.Eventually(t, time.Minute, "the purge in "+path, func() bool {
			return strings.Contains(string(c.call(t, "GET", path, nil, auditor).body), quotedPayload)
		})
		var body string
		// Another test's open transaction can hide the feed's last second again.
		testkit.Eventually(t, time.Minute, "the admin's view of "+path, func() bool {
			body = string(c.call(t, "GET", path, nil, admin).body)
			return strings.Contains(body, "signature=")
		})
		if strings.Contains(body, quotedPayload) || !strings.Contains(body, "signature="+wire.ErrorWithheld) {
			t.Errorf("%s: got %s, want the purge without its signature", path, body)
		}
	}
}
