package proxy

import (
	"io"
	"net"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

const lateLease = `{"leaseId":"L","messages":[{"transactionId":"a1","partitionId":"A"},{"transactionId":"a2","partitionId":"A"},` +
	`{"transactionId":"b1","partitionId":"B"},{"transactionId":"b2","partitionId":"B","leaseId":"M"}]}`

// leasingLate is a broker that grants a lease just as the gateway hangs up. It reports each request's body.
func leasingLate(t *testing.T) (address string, bodies chan string) {
	bodies = make(chan string, 4)
	return rawBroker(t, func(c net.Conn, r *http.Request, body string) bool {
		bodies <- body
		if r.Method == http.MethodPost && !strings.Contains(body, "maxWaitMs") {
			answerJSON(c, "200 OK", "[]")
			return true
		}
		_, _ = io.Copy(io.Discard, c)
		answerJSON(c, "200 OK", lateLease)
		return false
	}), bodies
}

func TestADrainDeliversALeaseThatIsOnItsWay(t *testing.T) {
	t.Parallel()
	address, bodies := leasingLate(t)
	w := setup(t, options{address: address})
	c := w.dial()
	c.send(w.head("GET", waiting))
	await(t, bodies)
	w.awaitDetached(1)
	w.stop()
	if r := c.read(); r.body != lateLease || !r.Close {
		t.Errorf("got %d %q, close %t", r.StatusCode, r.body, r.Close)
	}
}

func TestALeaseForAClientThatHungUpIsReleased(t *testing.T) {
	t.Parallel()
	address, bodies := leasingLate(t)
	w := setup(t, options{address: address, config: func(c *Config) { c.abandonGrace = testkit.Patience }})
	c := w.dial()
	c.send(w.head("GET", waiting+"&consumerGroup=g"))
	await(t, bodies)
	c.Close()
	const want = `{"consumerGroup":"g","acknowledgments":[{"transactionId":"a1","partitionId":"A","leaseId":"L","status":"retry"},` +
		`{"transactionId":"b1","partitionId":"B","leaseId":"L","status":"retry"},` +
		`{"transactionId":"b2","partitionId":"B","leaseId":"M","status":"retry"}]}`
	got := await(t, bodies)
	if acks, err := wire.ScanAck([]byte(got), true); got != want || err != nil || acks.Items[0].Status != wire.AckRetry {
		t.Errorf("the broker got %s (%v)", got, err)
	}
}

func TestDrainEndsAWaitingFetchWithAvailableMessages(t *testing.T) {
	t.Parallel()
	address, bodies := leasingLate(t)
	w := setup(t, options{address: address})
	const entries = `{"entries":[{"queue":"q","offset":0}]`
	c := w.dial()
	c.send(w.post("/api/v1/fetch", entries+`,"maxWaitMs":30000}`))
	await(t, bodies)
	w.stop()
	if r := c.read(); r.StatusCode != 200 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
	want, _ := wire.ScanFetch([]byte(entries + "}"))
	if got, err := wire.ScanFetch([]byte(await(t, bodies))); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the broker got %+v (%v), want the same entries without a wait", got, err)
	}
}

func TestResponsesCloseTheirConnectionDuringTheDrainDelay(t *testing.T) {
	t.Parallel()
	w := setup(t, options{})
	c := w.dial()
	for _, stopping := range []bool{false, true} {
		w.gateway.stopping.Store(stopping)
		c.send(w.push(aPush))
		if r := c.read(); r.StatusCode != 201 || r.Close != stopping {
			t.Errorf("stopping %t: got %d, close %t", stopping, r.StatusCode, r.Close)
		}
	}
}

func TestAnInvalidSpoolOptionIsNotForwarded(t *testing.T) {
	t.Parallel()
	w := setup(t, options{})
	r := w.ask(w.post("/api/v1/push?spool=no", aPush))
	if r.StatusCode != 400 || r.outcome() != "none" || !strings.Contains(r.body, "spool") || len(w.broker.seen) != 0 {
		t.Errorf("got %d %s, and %d pushes were forwarded", r.StatusCode, r.body, len(w.broker.seen))
	}
}

// pausingListener pauses the drain that closes it, until resume is closed.
type pausingListener struct {
	net.Listener
	paused, resume chan struct{}
}

func (l pausingListener) Close() error {
	close(l.paused)
	<-l.resume
	return l.Listener.Close()
}

func TestAStoppingGatewayTellsClientsToReconnect(t *testing.T) {
	t.Parallel()
	w := setup(t, options{})
	testkit.Eventually(t, testkit.Patience, "Run to start the listeners", w.gateway.serving.Load)
	ln := pausingListener{w.gateway.listeners[0], make(chan struct{}), make(chan struct{})}
	w.gateway.listeners[0] = ln
	defer close(ln.resume)
	w.stop()
	await(t, ln.paused)
	c := w.dial()
	c.send(w.push(aPush))
	if r := c.read(); r.StatusCode != 201 || !r.Close {
		t.Errorf("got %d, close %t; want 201 with Connection: close", r.StatusCode, r.Close)
	}
}
