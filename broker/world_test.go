package broker

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/apitest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

// world is a broker with its own database, serving on loopback.
type world struct {
	t        testing.TB
	pool     *pgxpool.Pool
	b        *Broker
	listener net.Listener
	addr     string
	client   *http.Client
	stop     func() // drains the broker and waits; runs at cleanup at the latest
}

func setup(t testing.TB, change func(*Config)) *world {
	t.Helper()
	return serve(t, pgtest.Reused(t), change)
}

// serve starts a broker on pool.
func serve(t testing.TB, pool *pgxpool.Pool, change func(*Config)) *world {
	t.Helper()
	return serveFrom(t, pool, store.New(pool), change)
}

// serveFrom is serve with a wrapper around the store on pool.
func serveFrom(t testing.TB, pool *pgxpool.Pool, db Store, change func(*Config)) *world {
	t.Helper()
	return serveWith(t, pool, Deps{Store: db}, change)
}

// assemble creates a broker on pool without running it. With a mesh, it reads the change feed only when a peer asks;
// otherwise the feed's poll every second would hide a broken mesh.
func assemble(t testing.TB, pool *pgxpool.Pool, deps Deps, change func(*Config)) *world {
	t.Helper()
	cfg := Config{Version: "test", Anonymous: true}
	if change != nil {
		change(&cfg)
	}
	if err := cfg.Validate(); err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &world{t: t, pool: pool, listener: ln, addr: ln.Addr().String()}
	w.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}, Timeout: testkit.Patience}
	t.Cleanup(w.client.CloseIdleConnections)
	if deps.Ping == nil {
		deps.Ping = pool.Ping
	}
	deps.Registry, deps.Listener = prometheus.NewRegistry(), ln
	w.b = New(slog.New(slog.NewTextHandler(logSink{t}, &slog.HandlerOptions{Level: slog.LevelWarn})), deps, cfg)
	w.b.history.Manual = true // the clock must not split a test's minute in two
	if deps.Mesh != nil {
		w.b.feed.Interval = time.Hour
	}
	return w
}

// serveWith is serve with some dependencies given.
func serveWith(t testing.TB, pool *pgxpool.Pool, deps Deps, change func(*Config)) *world {
	t.Helper()
	w := assemble(t, pool, deps, change)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- w.b.Run(ctx) }()
	stopped := false
	w.stop = func() {
		if stopped {
			return
		}
		stopped = true
		w.client.CloseIdleConnections()
		cancel()
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("the broker ended with %v", err)
			}
		case <-time.After(testkit.Patience):
			t.Error("the broker does not stop")
		}
	}
	t.Cleanup(w.stop)
	return w
}

// logSink sends log lines to the test's own log. It fails the test for an unscheduled database call, which background
// loops and the shutdown only log.
type logSink struct{ t testing.TB }

func (s logSink) Write(p []byte) (int, error) {
	s.t.Logf("%s", bytes.TrimRight(p, "\n"))
	if bytes.Contains(p, []byte(dbwork.ErrUnmarked.Error())) {
		s.t.Error("the broker made a database call outside fair scheduling")
	}
	return len(p), nil
}

// answer is a complete HTTP response.
type answer struct {
	status int
	header http.Header
	body   string
	close  bool // the connection ends with it
}

func (w *world) api(headers ...string) apitest.Client {
	return apitest.Client{URL: "http://" + w.addr, HTTP: w.client, Options: []apitest.Option{apitest.Headers(headers...)}}
}

// do sends a request; headers come in pairs.
func (w *world) do(method, path, body string, headers ...string) answer {
	w.t.Helper()
	a, err := w.try(method, path, body, headers...)
	if err != nil {
		w.t.Fatal(err)
	}
	return a
}

func (w *world) try(method, path, body string, headers ...string) (answer, error) {
	r, err := w.api(headers...).Try(context.Background(), method, path, body)
	return answer{r.Status, r.Header, string(r.Body), r.Close}, err
}

func (a answer) want(t testing.TB, status int) answer {
	t.Helper()
	if a.status != status {
		t.Fatalf("status %d, want %d: %s", a.status, status, a.body)
	}
	return a
}

func decode[T any](t testing.TB, a answer) T {
	t.Helper()
	return apitest.Decode[T](t, []byte(a.body))
}

type (
	pushed  = apitest.Pushed
	message = apitest.Message
	popped  = apitest.Popped
	acked   = apitest.Acked
)

func (w *world) push(body string, headers ...string) []pushed {
	w.t.Helper()
	return w.api(headers...).Push(w.t, body)
}

// one pushes one message.
func (w *world) one(queue, txn string) pushed {
	w.t.Helper()
	return w.push(fmt.Sprintf(`{"items":[{"queue":%q,"transactionId":%q,"payload":{"n":%q}}]}`, queue, txn, txn))[0]
}

// pop returns a pop's response; empty for a 204.
func (w *world) pop(path string, headers ...string) popped {
	w.t.Helper()
	return w.api(headers...).Pop(w.t, path)
}

func (w *world) ack(status, group string, messages ...message) []acked {
	w.t.Helper()
	return w.api().Ack(w.t, status, group, messages...)
}
