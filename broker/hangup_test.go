package broker

import (
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
)

// dialPoll sends a long poll on a new connection, and returns the connection without reading the response.
func (w *world) dialPoll(path string) net.Conn {
	w.t.Helper()
	c, err := net.Dial("tcp", w.addr)
	if err != nil {
		w.t.Fatal(err)
	}
	if _, err := fmt.Fprintf(c, "GET /api/v1/pop/queue/%s HTTP/1.1\r\nHost: q\r\n\r\n", path); err != nil {
		w.t.Fatal(err)
	}
	return c
}

func TestDisconnectedClientReceivesNothing(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	c := w.dialPoll("q?wait=true&timeout=90000") // its timeout is longer than the test waits
	testkit.Eventually(w.t, testkit.Patience, "parked", func() bool { return w.b.park.Waiting() == 1 })
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(w.t, testkit.Patience, "unparked", func() bool { return w.b.park.Waiting() == 0 })
	w.one("q", "a")
	if got := w.pop("q"); len(got.Messages) != 1 || got.Messages[0].DeliveryAttempt != 1 {
		t.Errorf("the message went to a client that had gone: %+v", got)
	}
}

// Races hang-ups against pushes. Whenever the client leaves, the message is redelivered immediately, not after its lease.
func TestDisconnectingClientsLoseNoMessages(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, nil)
	for i := range 40 {
		c := w.dialPoll("q?wait=true&timeout=90000")
		testkit.Eventually(w.t, testkit.Patience, "parked", func() bool { return w.b.park.Waiting() == 1 })
		var wg sync.WaitGroup
		wg.Go(func() { w.one("q", fmt.Sprint(i)) })
		wg.Go(func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		})
		wg.Wait()
		testkit.Eventually(w.t, testkit.Patience, "unparked", func() bool { return w.b.park.Waiting() == 0 })
		// The response may have been sent before the hang-up was noticed. Then the client holds the lease.
		leased := func() bool {
			var n int
			if err := w.pool.QueryRow(t.Context(), "SELECT count(*) FROM queen.log_consumers WHERE batch_end IS NOT NULL").Scan(&n); err != nil {
				t.Fatal(err)
			}
			return n > 0
		}
		testkit.Eventually(w.t, testkit.Patience, "settled", func() bool { return w.b.metrics.inFlight.Load() == 0 })
		if leased() {
			w.do("DELETE", "/api/v1/resources/queues/q", "").want(t, 200)
			continue
		}
		got := w.pop("q?wait=true&timeout=20000&autoAck=true")
		if len(got.Messages) != 1 {
			t.Fatalf("round %d: %+v", i, got)
		}
	}
}

func TestKeepAliveAfterAWaitingPop(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	c, err := net.Dial("tcp", w.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for range 3 {
		if _, err := io.WriteString(c, "GET /api/v1/pop/queue/q?wait=true&timeout=400 HTTP/1.1\r\nHost: q\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 4096)
		n, err := c.Read(b)
		if err != nil {
			t.Fatal(err)
		}
		if got := string(b[:n]); len(got) < 12 || got[9:12] != "204" {
			t.Fatalf("got %q", got)
		}
	}
}

// The release does not count as a delivery attempt, and the message is redelivered immediately.
func TestClaimForADisconnectedClientIsReleased(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.one("q", "a")
	w.one("q", "b")
	first := w.pop("q")
	v := store.Claimed{}
	if err := w.pool.QueryRow(t.Context(), "SELECT uid FROM queen.log_partitions").Scan(&v.UID); err != nil {
		t.Fatal(err)
	}
	v.After, v.Expires = -1, time.Now().Add(time.Minute)
	var s store.StoredSegment
	if err := w.pool.QueryRow(t.Context(), "SELECT base_offset, end_offset, blob FROM queen.log_segments ORDER BY base_offset LIMIT 1").Scan(
		&s.Base, &s.End, &s.Blob,
	); err != nil {
		t.Fatal(err)
	}
	v.Segments = []store.StoredSegment{s}
	p := popCall{b: w.b, x: &httpapi.Exchange{}, req: popRequest{key: park.Key{Tenant: DefaultTenant, Queue: "q", Group: "__QUEUE_MODE__"}}}
	p.release(&claimed{leaseID: uuid.MustParse(first.LeaseID), verdicts: []store.Claimed{v}})
	again := w.pop("q")
	if len(again.Messages) != 2 || again.Messages[0].DeliveryAttempt != 1 {
		t.Fatalf("after the release: %+v", again)
	}
	var charged int
	if err := w.pool.QueryRow(t.Context(), "SELECT batch_retry_count FROM queen.log_consumers").Scan(&charged); err != nil || charged != 0 {
		t.Errorf("charged %d (%v), want 0", charged, err)
	}
}
