package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// The faults of Queen's proxy that nothing but the running system can show to be
// absent. docs/reference/queen-compatibility.md lists all of them.

// Retrying a dead letter, there, was reading.
func TestAReadKeyChangesNothing(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	c.push(t, items("q", "p", "t", 2))
	got := c.pop(t, "q", "consumerGroup=g&subscriptionMode=all&batch=1")
	if len(got.Messages) != 1 {
		t.Fatalf("popped %+v", got)
	}
	msg := got.Messages[0]
	if r := c.ack(t, []m{ackOf(msg, "dlq")}, "g"); !r[0].DLQ {
		t.Fatalf("buried %+v", r)
	}
	at := "/api/v1/messages/" + msg.PartitionID + "/" + msg.TransactionID
	list := c.call(t, "GET", "/api/v1/dlq?queue=q", nil, key(c.read))
	letter := decode[struct{ Messages []m }](t, list.body).Messages
	if list.status != 200 || len(letter) != 1 {
		t.Fatalf("dead letters: %d %s", list.status, list.body)
	}
	for what, r := range map[string]struct {
		method, path string
		body         any
	}{
		"retrying a message":         {"POST", at + "/retry", m{"consumerGroup": "g"}},
		"deleting a message":         {"DELETE", at, nil},
		"burying a message":          {"POST", at + "/dlq", m{"consumerGroup": "g"}},
		"replaying a dead letter":    {"POST", fmt.Sprintf("/api/v1/dlq/%v/replay", letter[0]["id"]), m{}},
		"redriving":                  {"POST", "/api/v1/dlq/redrive", m{"queue": "q"}},
		"purging dead letters":       {"DELETE", "/api/v1/dlq?queue=q", nil},
		"deleting a queue":           {"DELETE", "/api/v1/resources/queues/q", nil},
		"configuring a queue":        {"POST", "/api/v1/configure", m{"queue": "q"}},
		"moving a group":             {"POST", "/api/v1/consumer-groups/g/queues/q/seek", m{"timestamp": "2020-01-01T00:00:00Z"}},
		"deleting a group":           {"DELETE", "/api/v1/consumer-groups/g", nil},
		"pushing":                    {"POST", "/api/v1/push", items("q", "p", "x", 1)},
		"popping":                    {"GET", "/api/v1/pop/queue/q", nil},
		"acknowledging":              {"POST", "/api/v1/ack", m{"transactionId": "x", "partitionId": msg.PartitionID}},
		"a transaction":              {"POST", "/api/v1/transaction", m{"operations": []m{}}},
		"extending a lease":          {"POST", "/api/v1/lease/" + got.LeaseID + "/extend", nil},
		"reading a log by offset":    {"POST", "/api/v1/fetch", m{"entries": []m{}}},
		"adding to a message's past": {"POST", "/api/v1/traces", m{"transactionId": msg.TransactionID, "partitionId": msg.PartitionID, "data": m{}}},
	} {
		if r := c.call(t, r.method, r.path, r.body, key(c.read)); r.status != http.StatusForbidden {
			t.Errorf("%s with a read key: %d %s", what, r.status, r.body)
		}
	}
	after := c.call(t, "GET", "/api/v1/dlq?queue=q", nil, key(c.read))
	if string(after.body) != string(list.body) {
		t.Errorf("the dead letters were %s, they are %s", list.body, after.body)
	}
}

// Who has no credential learns of no cluster whether it is there or how it fares.
func TestWithoutACredentialNothingIsRevealed(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	s := shared(t)
	states := map[string]string{"no such cluster": "nobody-has-this-name", "the shared host": ""}
	for _, status := range []string{"active", "paused", "suspended"} {
		c := s.newCluster(t, "")
		c.exec(t, `SELECT queengate.set_cluster_status($1::uuid, $2)`, c.id, status)
		c.settle(t)
		states[status] = c.slug
	}
	rid := regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f-]{27}`)
	for credential, line := range map[string]string{
		"none": "", "a wrong key": "Authorization: Bearer qk_test_" + strings.Repeat("A", 43) + "\r\n", "rubbish": "Authorization: x\r\n",
		"a token": "Authorization: Bearer eyJhbGciOiJub25lIn0.e30.\r\n",
	} {
		for _, request := range []string{"POST /api/v1/push", "GET /api/v1/pop/queue/q", "GET /api/v1/resources/queues", "GET /api/v1/status", "GET /nowhere", "PUT /api/v1/push"} {
			answers := map[string][]string{}
			for state, slug := range states {
				host := "localhost"
				if slug != "" {
					host = slug + ".localhost"
				}
				r, _ := raw(t, s.proc.Credentials.GatewayURL, request+" HTTP/1.1\r\nHost: "+host+"\r\n"+line+"Content-Length: 0\r\n\r\n")
				names := slices.Sorted(maps.Keys(r.header))
				answers[fmt.Sprint(r.status, names, rid.ReplaceAllString(string(r.body), "ID"))] = append(answers[fmt.Sprint(r.status, names)], state)
				if r.status < 400 {
					t.Errorf("%s with %s: %d", request, credential, r.status)
				}
			}
			if len(answers) != 1 {
				t.Errorf("%s with %s is answered in %d ways: %v", request, credential, len(answers), answers)
			}
		}
	}
}

// A path has one meaning or none. Each of these is another route to one reader than to the next.
func TestPathsHaveOneMeaning(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	const body = `{"items":[{"queue":"smuggled","payload":1}]}`
	for rule, path := range map[string]string{
		"a dot segment":                 "/api/v1/resources/../push",
		"an encoded dot segment":        "/api/v1/resources/%2e%2e/push",
		"a half encoded one":            "/api/v1/resources/.%2E/push",
		"a single dot":                  "/api/v1/./push",
		"a double slash":                "/api/v1//push",
		"two slashes too many in front": "///api/v1/push", // one is a base URL that ends in a slash, and forwarded as one path

		"a slash behind":             "/api/v1/push/",
		"a dot behind":               "/api/v1/push/.",
		"an encoded slash":           "/api/v1%2fpush",
		"a backslash":                `/api/v1\push`,
		"an encoded backslash":       "/api/v1%5cpush",
		"a NUL":                      "/api/v1/push%00",
		"a semicolon":                "/api/v1/push;x=y",
		"an encoded letter":          "/api/v1/%70ush",
		"a doubly encoded letter":    "/api/v1/%2570ush",
		"another case":               "/API/v1/PUSH",
		"an encoded question mark":   "/api/v1/push%3fx=y",
		"an encoded space":           "/api/v1/push%20",
		"an overlong dot":            "/api/v1/resources/%c0%ae%c0%ae/push",
		"half an escape":             "/api/v1/push%",
		"a fragment":                 "/api/v1/push#x",
		"an asterisk":                "*",
		"an authority":               "localhost:80",
		"a file":                     "file:///api/v1/push",
		"another host in the path":   "http://evil.example/api/v1/push",
		"a user before the host":     "http://x@localhost/api/v1/push",
		"a read that becomes a push": "/api/v1/resources/queues/../../push",
	} {
		for who, k := range map[string]string{"read": c.read, "all": c.full} {
			r, _ := raw(t, c.proc.Credentials.GatewayURL, "POST "+path+" HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer "+k+
				fmt.Sprintf("\r\nContent-Length: %d\r\n\r\n%s", len(body), body))
			if r.status != http.StatusBadRequest && r.status != http.StatusNotFound {
				t.Errorf("%s with the key %s: %d %s", rule, who, r.status, r.body)
			}
		}
	}
	if r := c.call(t, "GET", "/api/v1/resources/queues/smuggled", nil); r.status != http.StatusNotFound {
		t.Errorf("something was pushed: %d %s", r.status, r.body)
	}
}

// What cannot be parsed is refused by the gateway and reaches no broker; what the gateway counts is what is stored.
func TestWhatIsStoredIsWhatWasCounted(t *testing.T) {
	t.Parallel()
	c := shared(t).newCluster(t, "")
	for rule, body := range map[string]string{
		"no payload":                   `{"items":[{"queue":"q"}]}`,
		"a partition that is a number": `{"items":[{"queue":"q","partition":7,"payload":1}]}`,
		"a queue twice":                `{"items":[{"queue":"a","queue":"b","payload":1}]}`,
		"items twice":                  `{"items":[],"items":[{"queue":"q","payload":1}]}`,
		"items in two spellings":       `{"ITEMS":[],"Items":[{"queue":"q","payload":1}]}`,
		"a payload twice":              `{"items":[{"queue":"q","payload":1,"payload":"` + strings.Repeat("x", 1000) + `"}]}`,
		"a tail":                       `{"items":[{"queue":"q","payload":1}]}{"items":[{"queue":"q","payload":2}]}`,
		"no UTF-8":                     "{\"items\":[{\"queue\":\"q\",\"payload\":\"\xff\"}]}",
		"a comment":                    `{"items":[{"queue":"q","payload":1}]/**/}`,
		"a trailing comma":             `{"items":[{"queue":"q","payload":1},]}`,
		"no number":                    `{"items":[{"queue":"q","payload":NaN}]}`,
		"a UTF-16 byte order mark":     "\xff\xfe" + `{"items":[{"queue":"q","payload":1}]}`,
		"a deep nest":                  `{"items":[{"queue":"q","payload":` + strings.Repeat("[", 100) + strings.Repeat("]", 100) + `}]}`,
		"an empty name":                `{"items":[{"queue":"","payload":1}]}`,
		"a control character":          `{"items":[{"queue":"q\u0000","payload":1}]}`,
		"a list":                       `[{"queue":"q","payload":1}]`,
		"nothing":                      ``,
	} {
		r := c.call(t, "POST", "/api/v1/push", body)
		if r.status != http.StatusBadRequest {
			t.Errorf("%s: %d %s", rule, r.status, r.body)
		}
		if e := r.refusal(t); e.Code != "invalid_request" || e.RequestID == "" {
			t.Errorf("%s: %+v", rule, e)
		}
	}
	if r := c.call(t, "GET", "/api/v1/resources/queues", nil); strings.Contains(string(r.body), `"name"`) {
		t.Errorf("there are queues of refused pushes: %s", r.body)
	}
	// An escape in a name is the same name to both.
	c.override(t, `{"max_queues":1}`)
	c.settle(t)
	c.push(t, `{"items":[{"queue":"orders","payload":1},{"\u0071ueue":"\u006frders","payload":1}]}`)
	if r := c.call(t, "POST", "/api/v1/push", `{"items":[{"queue":"\u006fthers","payload":1}]}`); r.status != http.StatusForbidden {
		t.Errorf("a second queue: %d %s", r.status, r.body)
	}
}
