package broker

import (
	"fmt"
	"log/slog"
	"net"
	"testing"

	"github.com/queengate/queengate/broker/mesh"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// pair returns two brokers on one database that notify each other only through the mesh.
func pair(t *testing.T) (a, b *world) {
	t.Helper()
	return pairWith(t, func(db *store.Store) Deps { return Deps{Store: db} })
}

func pairWith(t testing.TB, depsOn func(*store.Store) Deps) (a, b *world) {
	t.Helper()
	pool := pgtest.Reused(t)
	lns := [2]net.Listener{}
	var peers []string
	for i := range lns {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		lns[i] = ln
		peers = append(peers, ln.Addr().String())
	}
	var both [2]*world
	for i, ln := range lns {
		cfg := mesh.Config{Addr: ln.Addr().String(), Peers: peers, Secrets: []string{"a secret that is long enough"}}
		m, err := mesh.New(slog.New(slog.NewTextHandler(logSink{t}, nil)), cfg, fmt.Sprint("broker-", i), ln)
		if err != nil {
			t.Fatal(err)
		}
		deps := depsOn(store.New(pool))
		deps.Mesh = m
		both[i] = serveWith(t, pool, deps, nil)
	}
	for _, w := range both {
		testkit.Eventually(w.t, testkit.Patience, "the other broker", func() bool { s := w.b.deps.Mesh.Stats(); return s.Out == 1 && s.In == 1 })
	}
	return both[0], both[1]
}

func only(t *testing.T, p popped) message {
	t.Helper()
	if len(p.Messages) != 1 {
		t.Fatalf("%d messages, want 1", len(p.Messages))
	}
	return p.Messages[0]
}

func TestMeshAnnouncesPushes(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	for name, path := range map[string]string{
		"a queue that does not exist yet":     "fresh?batch=1",
		"a partition that does not exist yet": "half/partition/late?batch=1",
		"a queue that is known":               "known?batch=1",
	} {
		queue := map[string]string{"fresh?batch=1": "fresh", "half/partition/late?batch=1": "half", "known?batch=1": "known"}[path]
		if queue != "fresh" {
			first := a.one(queue, "first")
			if got := only(t, b.pop(queue+"?batch=1&autoAck=true")); got.TransactionID != first.TransactionID {
				t.Fatalf("%s: got %s", name, got.TransactionID)
			}
		}
		got := b.parks(path)
		partition := "Default"
		if queue == "half" {
			partition = "late"
		}
		a.push(fmt.Sprintf(`{"items":[{"queue":%q,"partition":%q,"transactionId":"second","payload":1}]}`, queue, partition))
		if m := only(t, b.receive(name, got)); m.TransactionID != "second" {
			t.Errorf("%s: got %s", name, m.TransactionID)
		}
	}
}

func TestMeshAnnouncesAcksAndNacks(t *testing.T) {
	t.Parallel()
	a, b := pair(t)
	a.one("q", "m1")
	a.one("q", "m2")
	first := only(t, a.pop("q?batch=1"))
	got := b.parks("q?batch=1")
	a.ack("completed", "", first)
	second := only(t, b.receive("the ack", got))
	if second.TransactionID != "m2" {
		t.Fatalf("got %s, want m2", second.TransactionID)
	}
	got = a.parks("q?batch=1")
	b.ack("failed", "", second)
	if m := only(t, a.receive("the nack", got)); m.TransactionID != "m2" || m.DeliveryAttempt != 2 {
		t.Errorf("got %s in attempt %d, want m2 in attempt 2", m.TransactionID, m.DeliveryAttempt)
	}
}

func TestPollWakesWhenAnotherBrokersLeaseExpires(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	a.one("q", "m1")
	only(t, a.pop("q?batch=1&leaseSeconds=1"))
	if m := only(t, b.receive("the expiry", b.parks("q?batch=1"))); m.TransactionID != "m1" || m.DeliveryAttempt != 2 {
		t.Errorf("got %s in attempt %d, want m1 in attempt 2", m.TransactionID, m.DeliveryAttempt)
	}
}

func TestMeshAnnouncesSeeks(t *testing.T) {
	t.Parallel()
	a, b := pair(t)
	a.one("q", "m1")
	only(t, b.pop("q?batch=1&autoAck=true&consumerGroup=g&subscriptionMode=all"))
	got := b.parks("q?batch=1&consumerGroup=g")
	a.do("POST", "/api/v1/consumer-groups/g/queues/q/seek", `{"timestamp":"2020-01-01T00:00:00Z"}`).want(t, 200)
	if m := only(t, b.receive("the seek", got)); m.TransactionID != "m1" {
		t.Errorf("got %s, want m1 again", m.TransactionID)
	}
}

func TestASwitchIsObeyedByTheOtherBroker(t *testing.T) {
	t.Parallel()
	a, b := pair(t)
	a.one("q", "m1")
	b.one("q", "m2") // b's feed listens from now on
	a.do("POST", "/api/v1/system/maintenance", `{"enabled":true}`).want(t, 200)
	testkit.Eventually(b.t, testkit.Patience, "closed pushes", func() bool { return b.b.switches.PushesStopped() })
	a.do("POST", "/api/v1/system/maintenance", `{"enabled":false}`).want(t, 200)
	testkit.Eventually(b.t, testkit.Patience, "open pushes", func() bool { return !b.b.switches.PushesStopped() })
}
