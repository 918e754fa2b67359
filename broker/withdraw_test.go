package broker

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/network/multiplex"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/hangups"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// halfCloser is a connection to a broker whose sending side can be closed.
type halfCloser interface {
	net.Conn
	CloseWrite() error
}

// sendOn writes a request with pairs of header names and values. Its result reads the response.
func sendOn(t *testing.T, c net.Conn, method, path, body string, headers ...string) func() (int, string) {
	t.Helper()
	req, _ := http.NewRequest(method, "http://broker"+path, strings.NewReader(body))
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	if err := req.Write(c); err != nil {
		t.Fatal(err)
	}
	return func() (int, string) {
		t.Helper()
		_ = c.SetReadDeadline(time.Now().Add(testkit.Patience))
		resp, err := http.ReadResponse(bufio.NewReader(c), req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(text)
	}
}

func closeWrite(t *testing.T, c halfCloser) {
	t.Helper()
	if err := c.CloseWrite(); err != nil {
		t.Fatal(err)
	}
}

// holdNextPush makes the next commit of pushes wait until the result is called.
func holdNextPush(db *observedStore) (reached <-chan struct{}, release func()) {
	arrived, released := make(chan struct{}), make(chan struct{})
	db.beforePush.Store(new(func() error {
		close(arrived)
		<-released
		return nil
	}))
	return arrived, func() { close(released) }
}

func pushOf(txn string) string {
	return `{"items":[{"queue":"q","transactionId":"` + txn + `","payload":1}]}`
}

func (w *world) awaitPendingPushes(n int) {
	w.t.Helper()
	testkit.Eventually(w.t, testkit.Patience, "pending pushes", func() bool { return w.b.committer.Stats().Pending == n })
}

func (w *world) wantQueue(want string, headers ...string) {
	w.t.Helper()
	var got []string
	for _, m := range w.pop("q?batch=10", headers...).Messages {
		got = append(got, m.TransactionID)
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("the queue holds %v, want %s", got, want)
	}
}

func TestAGatewaysHangUpWithdrawsOnlyAPushThatIsNotSent(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"socket", "stream"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			m, pool := newMint(t), pgtest.Reused(t)
			db := &observedStore{Store: store.New(pool)}
			w := serveWith(t, pool, Deps{Store: db}, m.tenancy)
			headers := m.headers(uuid.New(), wire.AccessReadWrite)
			dial := func() halfCloser { return w.dialSocket().(halfCloser) }
			if kind == "stream" {
				socket := w.dialSocket()
				upgrade(t, socket)
				session := multiplex.NewClient(socket)
				go func() { _ = session.Run() }()
				defer session.Close()
				dial = func() halfCloser { return session.Open(time.Now()) }
			}
			sent, abandoned, patient := dial(), dial(), dial()
			reached, release := holdNextPush(db)
			first := sendOn(t, sent, "POST", "/api/v1/push", pushOf("sent"), headers...)
			<-reached
			second := sendOn(t, abandoned, "POST", "/api/v1/push", pushOf("abandoned"), headers...)
			w.awaitPendingPushes(2)
			third := sendOn(t, patient, "POST", "/api/v1/push", pushOf("patient"), headers...)
			w.awaitPendingPushes(3)
			closeWrite(t, sent)
			closeWrite(t, abandoned)
			if status, body := second(); status != 503 || !strings.Contains(body, `"outcome":"none"`) {
				t.Errorf("the abandoned push got %d %s", status, body)
			}
			release()
			for _, response := range []func() (int, string){first, third} {
				if status, body := response(); status != 201 {
					t.Errorf("got %d %s", status, body)
				}
			}
			w.wantQueue("sent patient", headers...)
		})
	}
}

func TestADirectClientThatClosesItsSendingSideIsServed(t *testing.T) {
	t.Parallel()
	w, db := caughtUp(t)
	reached, release := holdNextPush(db)
	first := sendOn(t, w.dialSocket(), "POST", "/api/v1/push", pushOf("a"))
	<-reached
	c := w.dialSocket().(halfCloser)
	second := sendOn(t, c, "POST", "/api/v1/push", pushOf("b"))
	closeWrite(t, c)
	w.awaitPendingPushes(2)
	hangups.AwaitWatch()
	release()
	first()
	if status, body := second(); status != 201 {
		t.Errorf("got %d %s", status, body)
	}
	w.wantQueue("a b")
}

// heldClaims is a store whose claims wait until release is closed.
type heldClaims struct {
	*store.Store
	reached, release chan struct{}
}

func (s heldClaims) ClaimBundle(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error) {
	s.reached <- struct{}{}
	<-s.release
	return s.Store.ClaimBundle(ctx, claims)
}

func TestAHangUpDuringAClaimLosesNoMessage(t *testing.T) {
	t.Parallel()
	for query, wantStatus := range map[string]int{"leaseSeconds=600": 204, "wait=true&leaseSeconds=600": 204, "autoAck=true": 200} {
		t.Run(query, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.Reused(t)
			db := heldClaims{store.New(pool), make(chan struct{}, 8), make(chan struct{})}
			w := serveWith(t, pool, Deps{Store: db}, nil)
			w.one("q", "a")
			c := w.dialSocket().(halfCloser)
			response := sendOn(t, c, "GET", "/api/v1/pop/queue/q?"+query, "")
			<-db.reached
			hangups.AwaitWatch()
			closeWrite(t, c)
			hangups.AwaitWatch()
			close(db.release)
			status, body := response()
			if status != wantStatus || status == 200 && !strings.Contains(body, `"transactionId":"a"`) {
				t.Fatalf("got %d %s, want %d", status, body, wantStatus)
			}
			if status == 204 {
				w.wantQueue("a")
			}
		})
	}
}
