package proxy

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"
)

// socketPath is where a test's socket may be: the folder of a test has too long a name for one.
func socketPath(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "q")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "broker.sock")
}

// behindSocket is a world whose broker is reached by a socket only.
func behindSocket(t *testing.T, handler fasthttp.RequestHandler) (*world, *scripted) {
	t.Helper()
	path := socketPath(t)
	ln, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	b := scriptedOn(t, ln, handler)
	w := setup(t, options{address: b.address, contents: func(w *world) { w.contents.Cells[0].BaseURL = "unix:" + path }})
	return w, b
}

func TestABrokerIsReachedByItsSocket(t *testing.T) {
	t.Parallel()
	w, b := behindSocket(t, nil)
	c := w.dial()
	for range 3 { // the connection is kept
		c.send(w.push(aPush))
		if r := c.read(); r.StatusCode != 201 {
			t.Fatalf("got %d %q", r.StatusCode, r.body)
		}
		if got := await(t, b.seen); !strings.HasPrefix(got.head, "Host: localhost\r\n") || got.body != aPush {
			t.Errorf("the broker got %+v", got)
		}
	}
	// Its end takes the file away. There is no new connection then, and nothing was sent.
	if err := os.Remove(b.address); err != nil {
		t.Fatal(err)
	}
	w.gateway.pools.Close() // closes the idle connections
	c.send(w.push(aPush))
	if r := c.read(); r.StatusCode != 503 || r.code() != "broker_unavailable" || r.outcome() != "none" {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
}

func TestAPollOnASocketIsDetachedAndCanceled(t *testing.T) {
	t.Parallel()
	arrived, release := make(chan struct{}, 2), make(chan struct{})
	w, _ := behindSocket(t, func(ctx *fasthttp.RequestCtx) {
		arrived <- struct{}{}
		<-release
		ctx.SetBodyString(`{"messages":[]}`)
	})
	stays, goes := w.dial(), w.dialTLS()
	for _, c := range []*wireConn{stays, goes} {
		c.send(w.head("GET", waiting))
		await(t, arrived)
	}
	w.awaitDetached(2)
	if err := goes.Close(); err != nil {
		t.Fatal(err)
	}
	w.awaitDetached(1)
	close(release)
	if r := stays.read(); r.StatusCode != 200 {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
}
