package broker

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/wire"
)

const oneEphemeral = `{"queue":"q","messages":[{"payload":null}]}`

// ephemeral sends "METHOD path" and requires a status and a part of the response.
func (w *world) ephemeral(request, body string, status int, part string, headers ...string) answer {
	w.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	a, err := w.try(method, "/api/v1/ephemeral/"+path, body, headers...)
	if err != nil || a.status != status || !strings.Contains(a.body, part) {
		w.t.Errorf("%s %.99s: %d %.400s %v, want %d with %.99s", request, body, a.status, a.body, err, status, part)
	}
	return a
}

func (w *world) awaitEphemeral(gauge string, n int) {
	w.t.Helper()
	line := fmt.Sprintf("queengate_broker_ephemeral_%s %d\n", gauge, n)
	testkit.Eventually(w.t, testkit.Patience, line, func() bool { return strings.Contains(w.do("GET", "/metrics/prometheus", "").body, line) })
}

func ephemeralAck(t *testing.T, popped answer) string {
	t.Helper()
	messages := decode[struct{ Messages []wire.EphemeralMessage }](t, popped).Messages
	if len(messages) == 0 {
		t.Fatal("nothing was popped")
	}
	return fmt.Sprintf(`{"queue":"q","acks":[{"id":%q}]}`, messages[0].ID)
}

// ephemeralCell starts three brokers, of which the first owns the queues.
func ephemeralCell(t *testing.T) (owner, second, third *world) {
	t.Parallel()
	pool := pgtest.Reused(t)
	owner = serveFrom(t, pool, store.New(pool, store.RequireScheduling()), nil) // as in production
	owner.ephemeral("GET queues", "", 200, `"queues":[]`)
	return owner, serve(t, owner.pool, nil), serve(t, owner.pool, nil)
}

func TestEphemeralRoutesWorkThroughAnyBroker(t *testing.T) {
	testkit.SkipIfShort(t)
	a, b, c := ephemeralCell(t)
	b.ephemeral("POST configure", `{"queue":"q","options":{"ttlSeconds":99}}`, 201, `"ttlSeconds":99`)
	b.ephemeral("POST configure", `{"queue":"q","options":{"retryLimit":9,"policy":"dropOldest"}}`, 201, `"retryLimit":9`)
	b.ephemeral("POST configure", `{"queue":"q","options":{"retryLimit":null,"policy":null}}`, 201, `"retryLimit":9`)
	b.ephemeral("POST configure", `{"queue":"q","options":{"retryLimit": "default","policy":"default"}}`, 201, `"retryLimit":5`)
	c.ephemeral("POST configure", `{"queue":"q","options":{"maxLength":2}}`, 201, `"maxLength":2,"policy":"reject","ttlSeconds":99`)
	large := `{"n": 1e999, "s":"<` + strings.Repeat("x", 2<<20) + `"}`
	b.ephemeral("POST push", `{"Queue":"q","partition":"a b","messages":[{"payload":`+large+`}]}`, 201, `{"pushed":1}`)
	a.ephemeral("POST push", oneEphemeral, 201, "")
	if full := c.ephemeral("POST push", oneEphemeral, 429, "queue_full"); full.header.Get("Retry-After") == "" {
		t.Error("no Retry-After")
	}
	popped := c.ephemeral("GET pop?queue=q&partition=a+b", "", 200, `"attempts":1,"payload":`+large)
	b.ephemeral("GET queues/q/depth", "", 200, `"tier":"declared","pending":1,"partitionsPending":1`)
	b.ephemeral("POST ack", ephemeralAck(t, popped), 200, `"acked"`)
	c.ephemeral("POST reset", `{"queue":"q"}`, 200, `"dropped":1`)
	b.ephemeral("GET pop?queue=q&wait=true&timeout=20", "", 200, `{"queue":"q","messages":[]}`)
	b.ephemeral("DELETE queue/q", "", 200, `"declared":true,"deleted":true`)
	c.ephemeral("DELETE queue/q", "", 200, `"deleted":false`)
	c.ephemeral("GET queues/a%2Fb/depth", "", 404, "ephemeral_queue_not_found")
}

func TestEphemeralBadInputWritesNothing(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	for _, tt := range []struct{ request, body, cause string }{
		{"POST push", `{"queue":"q","messages":[{"payload":1},{}]}`, "payload is missing, in messages[1]"},
		{"POST push", `{"queue":"q","messages":[{"payload":1,"headers":{"a":"b"}}]}`, "headers"},
		{"POST push", `{"queue":"q","messages":[` + strings.Repeat(`{"payload":1},`, 10_000) + `{"payload":1}]}`, "messages"},
		{"POST push", `{"queue":"q","queue":"r","messages":[]}`, "duplicate"},
		{"POST push", `{"queue":"q\n","messages":[]}`, "control"},
		{"POST push", `{"queue":null,"messages":[]}`, "queue"},
		{"POST push", oneEphemeral + "x", ""},
		{"POST ack", `{"queue":"q","acks":[{"id":"1","status":"dlq"}]}`, "status"},
		{"POST configure", `{"queue":"q","options":{"ttl":1}}`, "ttlSeconds"},
		{"POST configure", `{"queue":"q","options":{"maxLength":1.5}}`, "maxLength"},
		{"POST configure", `{"queue":"q","options":{"maxLength":`, "maxLength"},
		{"POST configure", `{"queue":"q","options":{"policy":"drop"}}`, "policy"},
		{"POST configure", `{"queue":"q","options":{"windowBuffer":{"ms":"1"}}}`, "ms"},
		{"POST reset", `{"queue":"q","partition":"p"}`, "not known"},
		{"POST reset?partition=p", `{"queue":"q"}`, "parameter"},
		{"DELETE queue/q?group=g", "", "parameter"},
		{"POST push", `{"queue":"q","messages":[{"payload":1,"partition":"p"}]}`, "partition applies to the whole push"},
		{"POST push", `{"queue":"q","messages":[{"payload":1,"transactionId":"t"}]}`, "transactionId"},
		{"POST ack", `{"queue":"q","acks":[{"id":"1","consumerGroup":"g"}]}`, "beside acks"},
		{"POST ack", `{"queue":"q","group":"a","consumerGroup":"b","acks":[]}`, "differ"},
		{"POST configure", `{"queue":"q","maxLength":2}`, "queue, options and expect"},
		{"GET pop?queue=q&group=a&consumerGroup=b", "", "differ"},
		{"GET pop?queue=q&subscriptionMode=new", "", "subscriptionMode"},
		{"GET pop", "", "queue"},
		{"GET pop?queue=q&batch=x", "", "batch"},
		{"GET pop?queue=q&where=x", "", "where"},
	} {
		if a := w.ephemeral(tt.request, tt.body, 400, tt.cause); !strings.Contains(a.body, "ephemeral_bad_request") {
			t.Errorf("%s: %s", tt.request, a.body)
		}
	}
	w.ephemeral("GET queues", "", 200, `"count":0`)
}

func TestEphemeralWaitingPops(t *testing.T) {
	testkit.SkipIfShort(t)
	a, b, c := ephemeralCell(t)
	const wait = "pop?queue=q&wait=true&timeout=80000"
	for _, w := range []*world{a, b} {
		conn, err := net.Dial("tcp", w.addr)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(conn, "GET /api/v1/ephemeral/%s HTTP/1.1\r\nHost: x\r\n\r\n", wait)
		a.awaitEphemeral("waiting", 1)
		conn.Close()
		a.awaitEphemeral("waiting", 0)
	}

	var polls sync.WaitGroup
	for _, w := range []*world{a, b, c} {
		polls.Go(func() { w.ephemeral("GET "+wait+"&autoAck=true", "", 200, `"payload"`) })
	}
	polls.Go(func() { b.ephemeral("GET "+wait+"&group=g&partition=Default", "", 200, `"payload":1`) })
	a.awaitEphemeral("waiting", 4)
	c.ephemeral("POST push", `{"queue":"q","messages":[{"payload":1},{"payload":2},{"payload":3}]}`, 201, "")
	polls.Wait()

	for _, w := range []*world{b, a} {
		a.awaitEphemeral("waiting", 0)
		polls.Go(func() { w.ephemeral("GET "+wait, "", 200, `"messages":[]`) })
		a.awaitEphemeral("waiting", 1)
		w.stop()
		polls.Wait()
	}
}

func TestEphemeralQueuesMoveWhenTheOwnerStops(t *testing.T) {
	a, b, c := ephemeralCell(t)
	a.ephemeral("POST configure", `{"queue":"q","options":{"maxLength":77}}`, 201, "")
	b.ephemeral("POST push", oneEphemeral, 201, "")
	ack := ephemeralAck(t, c.ephemeral("GET pop?queue=q", "", 200, ""))
	a.stop()
	var leased bool
	if err := a.pool.QueryRow(t.Context(), "SELECT expires_at > clock_timestamp() FROM queen.ephemeral_owners").Scan(&leased); err != nil || leased {
		t.Fatalf("after a clean stop: leased %t, %v", leased, err)
	}
	var racing sync.WaitGroup
	for range 10 {
		for _, w := range []*world{b, c} {
			racing.Go(func() { w.ephemeral("POST push", oneEphemeral, 201, "") })
		}
	}
	racing.Wait()
	b.ephemeral("GET queues", "", 200, `"tier":"declared","depth":20,`)
	c.ephemeral("GET queues", "", 200, `"maxLength":77`)
	c.ephemeral("POST ack", ack, 200, `"stale"`)
}

func TestEphemeralQueuesOfAnUnreachableOwnerWaitForItsLease(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	crashed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	crashed.Close()
	db := store.New(w.pool)
	_, lease, err := db.ClaimEphemeral(t.Context(), DefaultTenant, store.EphemeralOwner{Epoch: "crashed", Addr: crashed.Addr().String()}, 10*testkit.Patience)
	if err != nil {
		t.Fatal(err)
	}
	w.ephemeral("POST push", oneEphemeral, 503, `"outcome":"none"`)
	load := steady.StartFailing(t, func() error {
		a, err := w.try("POST", "/api/v1/ephemeral/push", oneEphemeral)
		return a.check(err, 201, "")
	})
	if _, err := db.RenewEphemeral(t.Context(), []store.EphemeralLease{lease}, 0); err != nil {
		t.Fatal(err)
	}
	load.Between(func() { w.ephemeral("POST push", oneEphemeral, 201, "") })
	load.Finish()
}

func TestEphemeralConsumerGroupMeansGroup(t *testing.T) {
	owner, other, _ := ephemeralCell(t)
	owner.ephemeral("POST push", oneEphemeral, 201, "")
	popped := other.ephemeral("GET pop?queue=q&consumerGroup=g&wait=true", "", 200, `"attempts":1`)
	other.ephemeral("GET queues/q/depth?consumerGroup=g", "", 200, `"group":"g","tier":"implicit","pending":0`)
	other.ephemeral("POST ack", `{"consumerGroup":"g",`+ephemeralAck(t, popped)[1:], 200, `"acked"`)
}

func TestEphemeralForwardingKeepsTheTenantAndItsLimits(t *testing.T) {
	t.Parallel()
	m := newMint(t)
	a := setup(t, m.tenancy)
	b := serve(t, a.pool, m.tenancy)
	tenant := uuid.New()
	grants := wire.Grants{EphemeralBytes: new(int64(4)), EphemeralQueues: new(int64(0)), Shadow: wire.LimitEphemeralQueues}
	acme := []string{wire.HeaderTenant, tenant.String(), "Authorization", m.token(wire.CellClaims{Tenant: tenant, Access: wire.AccessReadWrite, Grants: grants})}
	rival := m.headers(uuid.New(), wire.AccessReadWrite)
	a.ephemeral("GET queues", "", 200, "", acme...) // a becomes the owner for both
	a.ephemeral("GET queues", "", 200, "", rival...)

	if got := b.ephemeral("POST push", oneEphemeral, 201, "", acme...).header.Get(wire.HeaderShadowed); got != grants.Shadow {
		t.Errorf("shadowed limits: got %q, want %q", got, grants.Shadow)
	}
	b.ephemeral("POST push", oneEphemeral, 403, `"eph_bytes"`, acme...)
	b.ephemeral("GET pop?queue=q", "", 200, `"messages":[]`, rival...)
	ack := ephemeralAck(t, b.ephemeral("GET pop?queue=q&wait=true", "", 200, `"attempts":1`, acme...))
	b.ephemeral("POST ack", ack, 200, `"unknown"`, rival...)
	b.ephemeral("POST ack", ack, 401, "", wire.HeaderTenant, tenant.String())
	a.ephemeral("POST ack", ack, 200, `"acked"`, acme...)
}
