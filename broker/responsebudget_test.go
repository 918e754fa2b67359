package broker

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

func (w *world) responseBytesHeld() int {
	return int(w.b.cfg.ResponseBudgetBytes) - w.b.resources.Responses.Stats().Free
}

func largePush(size int) string {
	return `{"items":[{"queue":"q","transactionId":"t","payload":"` + strings.Repeat("x", size) + `"}]}`
}

func TestPayloadRoutesShareTheResponseBudgetByTenant(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m := newMint(t)
	w := setup(t, func(c *Config) { m.tenancy(c); c.responseWait = time.Millisecond })
	tenant := uuid.New()
	busy, other := m.headers(tenant, wire.AccessAdmin), m.headers(uuid.New(), wire.AccessAdmin)
	w.push(largePush(2<<20), busy...)
	w.push(largePush(2<<20), other...)
	partition := w.pop("q?consumerGroup=first&subscriptionMode=all", busy...).Messages[0].PartitionID
	readAll := func(status int) {
		t.Helper()
		for _, path := range []string{
			"pop/queue/q", "pop/queue/q/partition/Default?consumerGroup=g&subscriptionMode=all&autoAck=true", "messages", "dlq",
			"messages?status=dead_letter", "messages/" + partition + "/t", "traces/by-name/n", "traces/" + partition + "/t",
		} {
			if a := w.do("GET", "/api/v1/"+path, "", busy...); a.status != status {
				t.Errorf("%s: %d, want %d", path, a.status, status)
			}
		}
		w.do("POST", "/api/v1/fetch", `{"entries":[{"queue":"q","offset":0}]}`, busy...).want(t, status)
	}
	for range 2 {
		w.b.resources.Responses.Resize(tenant, 0, 32<<20)
	}
	readAll(503)
	w.do("GET", "/api/v1/pop/queue/q?wait=true", "", busy...).want(t, 204)
	w.do("GET", "/api/v1/pop/queue/q", "", other...).want(t, 200)
	for range 2 {
		w.b.resources.Responses.Resize(tenant, 32<<20, 0)
	}
	readAll(200) // so the refused pops neither leased nor consumed
	testkit.Eventually(w.t, testkit.Patience, "the budget is released", func() bool { return w.responseBytesHeld() == 0 })
}

// The push takes seconds of CPU time under the race detector, so this test does not share the processor with others.
func TestStalledReaderHoldsItsBudgetUntilItHangsUp(t *testing.T) {
	testkit.SkipIfShort(t)
	w := setup(t, nil)
	const size = 24 << 20 // more than socket buffers hold
	w.push(largePush(size))
	conn, err := net.Dial("tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /api/v1/pop/queue/q HTTP/1.1\r\nHost: broker\r\n\r\n")
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if held := w.responseBytesHeld(); held < size || held > size+4096 {
		t.Errorf("%d bytes held for a payload of %d", held, size)
	}
	conn.Close()
	testkit.Eventually(w.t, testkit.Patience, "the budget is released", func() bool { return w.responseBytesHeld() == 0 })
}

func TestLongListsShareTheResponseBudget(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	m := newMint(t)
	pool := pgtest.Reused(t)
	w := serveFrom(t, pool, store.New(pool), func(c *Config) { m.tenancy(c); c.responseWait = time.Millisecond })
	tenant := uuid.New()
	busy := m.headers(tenant, wire.AccessAdmin)
	w.push(largePush(1), busy...)
	w.pop("q?consumerGroup=g&subscriptionMode=all", busy...)
	w.alter("INSERT INTO queen.log_partitions (queue_id, name) SELECT id, g FROM queen.queues, generate_series(1, 1000) g")
	lists := []string{"resources/queues/q", "resources/queues/q/depth", "resources/partitions", "status/queues/q"}
	for range 4 {
		w.b.resources.Responses.Resize(tenant, 0, 32<<20)
	}
	for _, path := range lists {
		w.do("GET", "/api/v1/"+path, "", busy...).want(t, 503)
		w.do("GET", "/api/v1/"+path+"?limit=1", "", busy...).want(t, 200)
	}
	w.do("GET", "/openapi.json", "").want(t, 200) // public, so it must not spend the budget
	for range 4 {
		w.b.resources.Responses.Resize(tenant, 32<<20, 0)
	}
	for _, path := range lists {
		w.do("GET", "/api/v1/"+path, "", busy...).want(t, 200)
	}
	testkit.Eventually(w.t, testkit.Patience, "the budget is released", func() bool { return w.responseBytesHeld() == 0 })
}

// Not parallel, and in a new database: the list must be read within httpapi.DBTimeout, also with the race detector.
func TestLongListWaitsForMemoryAndHoldsItUntilItIsRead(t *testing.T) {
	testkit.SkipIfShort(t)
	w := serve(t, pgtest.New(t, migrations.Broker), nil)
	w.one("q", "a")
	// JSON writes each < as six bytes, so few rows make a long response.
	w.alter("INSERT INTO queen.log_partitions (queue_id, name) SELECT id, lpad(g::text, 200, '<') FROM queen.queues, generate_series(1, 6000) g")
	hog := uuid.New()
	for range 4 {
		w.b.resources.Responses.Resize(hog, 0, 32<<20)
	}
	conn, err := net.Dial("tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /api/v1/status/queues/q HTTP/1.1\r\nHost: broker\r\n\r\n")
	testkit.Eventually(w.t, testkit.Patience, "the list waits", func() bool { return w.b.resources.Responses.Stats().Waiting == 1 })
	for range 4 {
		w.b.resources.Responses.Resize(hog, 32<<20, 0)
	}
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	// The response is more than socket buffers hold.
	if held := w.responseBytesHeld(); res.StatusCode != 200 || held != int(res.ContentLength) {
		t.Errorf("status %d; %d bytes held for a response of %d", res.StatusCode, held, res.ContentLength)
	}
	if _, err := io.Copy(io.Discard, res.Body); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(w.t, testkit.Patience, "the budget is released", func() bool { return w.responseBytesHeld() == 0 })
}
