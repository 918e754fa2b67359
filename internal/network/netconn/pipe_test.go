package netconn

import (
	"bytes"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"

	"golang.org/x/net/nettest"
)

func TestPipeIsAConn(t *testing.T) {
	t.Parallel()
	nettest.TestConn(t, func() (_, _ net.Conn, stop func(), _ error) {
		a, b := newPipe()
		return a, b, func() { a.Close(); b.Close() }, nil
	})
}

func TestPipeHoldsALimitedAmountAndNoBufferWhenEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := newPipe()
		sent := bytes.Repeat([]byte("0123456"), pipeCapacity)
		go func() {
			if _, err := a.Write(sent); err != nil {
				t.Error(err)
			}
			a.Close()
		}()
		synctest.Wait()
		if held := b.in.unread.Len(); held != pipeCapacity {
			t.Errorf("the pipe holds %d bytes, want %d", held, pipeCapacity)
		}
		if got, err := io.ReadAll(b); err != nil || !bytes.Equal(got, sent) || b.in.unread != nil {
			t.Errorf("read %d of %d bytes, %v; buffer kept: %t", len(got), len(sent), err, b.in.unread != nil)
		}
		if n, err := b.Write([]byte("x")); n != 0 || !errors.Is(err, syscall.EPIPE) {
			t.Errorf("a write to a closed peer: %d, %v", n, err)
		}
	})
}

func TestPipeReportsInputAndHangUps(t *testing.T) {
	t.Parallel()
	client, served := newPipe()
	wrapped := NewConn(WithLazyDeadlines(served))
	fired := 0
	watch := func(input bool) *Watcher {
		w, ok := WatchSocket(wrapped, input, func() { fired++ })
		if !ok {
			t.Fatal("a pipe cannot be watched")
		}
		return w
	}
	want := func(when string, calls int, quiet, hungUp bool) {
		t.Helper()
		if fired != calls || served.Quiet() != quiet || HungUp(wrapped) != hungUp {
			t.Errorf("%s: %d calls, quiet %t, hung up %t", when, fired, served.Quiet(), HungUp(wrapped))
		}
	}
	watch(true).Stop()
	want("at first", 0, true, false)
	send(t, client, "a")
	want("input for a stopped watcher", 0, false, false)
	watch(true).Stop()
	want("input before the watch", 1, false, false)
	w := watch(false)
	send(t, client, "b")
	want("input for a watcher of hang-ups", 1, false, false)
	if err := client.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	want("a half-close", 2, false, true)
	w.Stop()

	send(t, served, "response")
	served.Close()
	if got, err := io.ReadAll(client); err != nil || string(got) != "response" {
		t.Errorf("after a half-close, read %q, %v", got, err)
	}
}

func TestClosedPipeListenerRefusesLikeAPort(t *testing.T) {
	t.Parallel()
	l := NewPipeListener()
	first, _ := l.Dial()
	waiting, _ := l.Dial()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	if HungUp(first) || HungUp(accepted) || !HungUp(waiting) {
		t.Errorf("closed: accepted %t, not accepted %t", HungUp(first), HungUp(waiting))
	}
	if _, err := l.Dial(); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("Dial: %v", err)
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept: %v", err)
	}
}
