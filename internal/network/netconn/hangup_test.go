package netconn

import (
	"net"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// HangUpFunc makes a function a HangUpHandler.
type HangUpFunc func()

// OnHangUp implements HangUpHandler.
func (f HangUpFunc) OnHangUp() { f() }

// awaitSweep waits until the request has taken WatchAfter.
func awaitSweep(t *testing.T, h *HangUp) {
	t.Helper()
	testkit.Eventually(t, testkit.Patience, "the sweep", func() bool {
		h.watchMu.Lock()
		defer h.watchMu.Unlock()
		return h.conn == nil
	})
}

func TestACloseRightAfterTheRequestIsAHalfClose(t *testing.T) {
	t.Parallel()
	served, client := newPipe()
	_ = client.CloseWrite()
	var h HangUp
	h.Begin(served, true)
	if awaitSweep(t, &h); h.Gone() {
		t.Error("a half-close is taken for a hang-up")
	}
	h.End()
	h.Begin(served, false)
	await(t, h.Done())
	h.End()
}

func TestALaterCloseIsAHangUp(t *testing.T) {
	t.Parallel()
	if !watchersSupported {
		t.Skip("no watchers on this system")
	}
	client, served := pair(t)
	var h HangUp
	h.Begin(served, true)
	defer h.End()
	handled := make(chan struct{})
	h.Notify(HangUpFunc(func() { close(handled) }))
	awaitSweep(t, &h)
	send(t, client, strings.Repeat("a", maxCloseAlert))
	if h.Gone() {
		t.Fatal("gone before the close")
	}
	if err := client.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	await(t, handled)
	await(t, h.Done())

	late := false
	if h.Notify(HangUpFunc(func() { late = true })); !late || !h.Gone() {
		t.Errorf("a later handler has run: %t; gone: %t", late, h.Gone())
	}
}

// A program that is piped into nc -N closes after its last request, while an earlier one may still wait.
func TestACloseAfterAPipelinedRequestEndsOnlyAPoll(t *testing.T) {
	t.Parallel()
	if !watchersSupported {
		t.Skip("no watchers on this system")
	}
	client, served := pair(t)
	var h HangUp
	h.Begin(served, true)
	defer h.End()
	awaitSweep(t, &h)
	send(t, client, "POST /api/v1/push HTTP/1.1\r\nHost: mq\r\nContent-Length: 37\r\n\r\n"+`{"items":[{"queue":"q","payload":1}]}`)
	if err := client.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, testkit.Patience, "the close", func() bool { return HungUp(served) })
	awaitWatchers(t)
	if h.Gone() {
		t.Fatal("a half-close is taken for a hang-up")
	}

	(&Conn{Conn: served}).Watch(&h)
	await(t, h.Done())
}

// awaitWatchers waits until the watchers have handled the closes that have already arrived.
func awaitWatchers(t *testing.T) {
	t.Helper()
	client, served := pair(t)
	var h HangUp
	h.Begin(served, false)
	defer h.End()
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	await(t, h.Done())
}

func TestAHangUpAffectsOnlyItsOwnRequest(t *testing.T) {
	t.Parallel()
	var h HangUp
	served, client := newPipe()
	h.Begin(served, true)
	awaitSweep(t, &h)
	h.End()
	if _ = client.Close(); h.Gone() {
		t.Error("a close after the end is reported")
	}

	h.Begin(served, false)
	await(t, h.Done())
	h.End()
	open, _ := newPipe()
	h.Begin(open, false)
	defer h.End()
	select {
	case <-h.Done():
		t.Error("the next request has inherited the hang-up")
	default:
	}
}

func quickRequest(h *HangUp, c net.Conn, handler HangUpHandler) {
	h.Begin(c, true)
	h.Notify(handler)
	h.Notify(nil)
	h.End()
}

func TestAQuickRequestAllocatesNothing(t *testing.T) {
	var h HangUp
	served, _ := newPipe()
	if n := testing.AllocsPerRun(1000, func() { quickRequest(&h, served, HangUpFunc(func() {})) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkHangUp measures what a request pays that ends before it is watched.
func BenchmarkHangUp(b *testing.B) {
	var h HangUp
	served, _ := newPipe()
	b.ReportAllocs()
	for b.Loop() {
		quickRequest(&h, served, HangUpFunc(func() {}))
	}
}
