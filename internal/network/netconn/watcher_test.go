package netconn

import (
	"net"
	"sync/atomic"
	"testing"
)

// pair is a connection with both of its ends.
func pair(t *testing.T) (client, served net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if client, err = net.Dial("tcp", ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if served, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close(); served.Close() })
	return client, served
}

func watchSocket(t *testing.T, c net.Conn, input bool) (*Watcher, <-chan struct{}) {
	t.Helper()
	notify := make(chan struct{})
	s, ok := WatchSocket(c, input, func() { close(notify) })
	if !ok {
		t.Skip("no watchers on this system")
	}
	return s, notify
}

func TestWatcherReportsAHalfClose(t *testing.T) {
	t.Parallel()
	client, served := pair(t)
	s, notify := watchSocket(t, served, false)
	if err := client.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	await(t, notify)
	s.Stop()
	s, notify = watchSocket(t, served, false)
	await(t, notify)
	s.Stop()
}

func TestWatcherReportsInputWithoutReading(t *testing.T) {
	t.Parallel()
	client, served := pair(t)
	hangUp, gone := watchSocket(t, served, false)
	send(t, client, "a")
	hangUp.Stop()
	select {
	case <-gone:
		t.Error("a byte is taken for a hang-up")
	default:
	}
	s, notify := watchSocket(t, served, true)
	await(t, notify)
	s.Stop()
	b := make([]byte, 1)
	if _, err := served.Read(b); err != nil || b[0] != 'a' {
		t.Errorf("read %q, %v", b, err)
	}
}

// TestAStoppedWatcherNeverFires stops watchers while their clients go, and looks that no notify comes after Stop has returned:
// the next connection has the same descriptor.
func TestAStoppedWatcherNeverFires(t *testing.T) {
	t.Parallel()
	for range 200 {
		client, served := pair(t)
		var stopped, late atomic.Bool
		s, ok := WatchSocket(served, false, func() { late.Store(stopped.Load()) })
		if !ok {
			t.Skip("no watchers on this system")
		}
		closed := make(chan error, 1)
		go func() { closed <- client.Close() }()
		s.Stop()
		stopped.Store(true)
		if err := <-closed; err != nil {
			t.Fatal(err)
		}
		if err := served.Close(); err != nil {
			t.Fatal(err)
		}
		if late.Load() {
			t.Fatal("an notify after Stop")
		}
	}
}

func TestWatcherOnAClosedSocketFiresOnce(t *testing.T) {
	t.Parallel()
	_, served := pair(t)
	var alarms atomic.Int32
	s, ok := WatchSocket(served, false, func() { alarms.Add(1) })
	if !ok {
		t.Skip("no watchers on this system")
	}
	if err := served.Close(); err != nil {
		t.Fatal(err)
	}
	s.Fire()
	s.Fire()
	if n := alarms.Load(); n != 1 {
		t.Errorf("%d alarms, want 1", n)
	}
	s.Stop()
	late, notify := watchSocket(t, served, false)
	await(t, notify)
	late.Stop()
}

func TestClosingAWatchedConnectionIsAHangUp(t *testing.T) {
	t.Parallel()
	_, served := pair(t)
	h := NewConn(served)
	var w HangUp
	h.Watch(&w)
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	await(t, w.Done())
	w.End()
}

func TestWatchSocketNeedsASocket(t *testing.T) {
	t.Parallel()
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	if _, ok := WatchSocket(a, false, func() {}); ok {
		t.Error("a watcher on a pipe")
	}
}
