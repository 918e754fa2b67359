package multiplex

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// withSession connects a client to a listener, in a bubble that fails if either leaves a goroutine behind.
func withSession(t *testing.T, f func(t *testing.T, client *Session, ln *Listener)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		client, ln := NewClient(near), NewListener()
		go client.Run()
		go ln.Serve(far)
		defer ln.Close()
		defer client.Close()
		f(t, client, ln)
	})
}

// connect opens a stream and returns both ends.
func connect(t *testing.T, client *Session, ln *Listener) (near *Stream, far net.Conn) {
	t.Helper()
	near = client.Open(time.Now())
	near.Write([]byte("?"))
	far, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	expect(t, far, "?", nil)
	far.Write([]byte("!"))
	expect(t, near, "!", nil)
	return near, far
}

func expect(t *testing.T, c net.Conn, text string, want error) {
	t.Helper()
	buf := make([]byte, 64)
	if n, err := c.Read(buf); string(buf[:n]) != text || !errors.Is(err, want) {
		t.Errorf("read %q, %v; want %q, %v", buf[:n], err, text, want)
	}
}

func TestConcurrentStreamsKeepTheirOwnBytes(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		go func() {
			for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
				go io.Copy(c, c)
			}
		}()
		var all sync.WaitGroup
		for i := range byte(64) {
			all.Go(func() {
				random, c := rand.NewChaCha8([32]byte{i}), client.Open(time.Now())
				defer c.Close()
				for _, size := range []int{1, 300, maxFrame, 3*maxFrame + 1, 5} {
					sent, got := make([]byte, size), make([]byte, size)
					random.Read(sent)
					c.Write(sent)
					if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, sent) {
						t.Errorf("stream %d, %d bytes: %v", i, size, err)
					}
				}
			})
		}
		all.Wait()
	})
}

func TestAStreamEndsAlone(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		other, otherFar := connect(t, client, ln)

		closed, far := connect(t, client, ln)
		far.Write([]byte("last"))
		far.Close()
		expect(t, closed, "last", nil)
		expect(t, closed, "", io.EOF)
		if n, err := closed.Write([]byte("x")); n != 0 || err == nil || closed.Reusable(time.Now()) {
			t.Errorf("a closed stream took %d bytes: %v", n, err)
		}

		flooded, far := connect(t, client, ln)
		far.Write(make([]byte, maxUnread+1))
		expect(t, far, "", io.EOF)
		expect(t, flooded, "", errOverflow)

		late, _ := connect(t, client, ln)
		late.SetDeadline(time.Now().Add(time.Second))
		expect(t, late, "", os.ErrDeadlineExceeded)

		otherFar.Write([]byte("still here"))
		expect(t, other, "still here", nil)
	})
}

func TestABrokenSessionEndsItsStreams(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		near, far := connect(t, client, ln)
		unused := client.Open(time.Now())
		client.conn.Close()
		expect(t, near, "", io.EOF)
		expect(t, far, "", io.EOF)
		if n, err := unused.Write([]byte("x")); n != 0 || err == nil || client.Open(time.Now()) != nil {
			t.Errorf("a broken session took %d bytes (%v) or opened a stream", n, err)
		}
	})
}

func TestShutdownLetsOpenStreamsFinish(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		near, far := connect(t, client, ln)
		done := false
		go func() { ln.Shutdown(context.Background()); done = true }()
		synctest.Wait()
		if done || client.Open(time.Now()) != nil || near.Reusable(time.Now()) {
			t.Errorf("the client still sends new requests, or Shutdown has returned (%v)", done)
		}
		far.Write([]byte("last"))
		far.Close()
		synctest.Wait()
		expect(t, near, "last", nil)
		if !done {
			t.Error("Shutdown still waits after the last stream")
		}
	})
}

func TestShutdownCutsOffStreamsAtItsDeadline(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		near, _ := connect(t, client, ln)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		ln.Shutdown(ctx)
		expect(t, near, "", io.EOF)
	})
}

func TestASilentOrIdleSessionIsNotUsed(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		near, far := connect(t, client, ln)
		near.Write([]byte("?"))
		if now := time.Now(); !client.Usable(now) || client.Usable(now.Add(stallTimeout)) {
			t.Error("want the session usable until the stall timeout")
		}
		far.Write([]byte("!"))
		expect(t, near, "!", nil)
		if now := time.Now(); !client.Usable(now.Add(stallTimeout)) || client.Usable(now.Add(clientIdleTimeout)) {
			t.Error("after a response, want the session usable until the idle timeout")
		}
		expect(t, near, "", io.EOF) // after idleTimeout
	})
}

func TestAFullSessionOpensNoStream(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		var last *Stream
		for range maxStreams {
			last, _ = connect(t, client, ln)
		}
		if client.Open(time.Now()) != nil {
			t.Error("opened a stream beyond the limit")
		}
		last.Close()
		connect(t, client, ln)
	})
}

func TestAServerRefusesAClientThatBreaksItsLimits(t *testing.T) {
	t.Parallel()
	frame := func(id uint64, size uint32) []byte {
		return append(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, id), size), make([]byte, size)...)
	}
	var tooMany []byte
	for id := range uint64(maxStreams + 1) {
		tooMany = slices.Concat(tooMany, frame(id+1, 1))
	}
	for name, input := range map[string][]byte{
		"long frame": frame(1, maxFrame+1), "too many streams": tooMany, "HTTP": []byte("GET / HTTP/1.1\r\n\r\n"),
	} {
		near, far := net.Pipe()
		go near.Write(input)
		if err := newSession(far, func(*Stream) {}).Run(); !errors.Is(err, ErrProtocol) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAHalfClosedStreamReportsAHangUpAndStillCarriesTheResponse(t *testing.T) {
	withSession(t, func(t *testing.T, client *Session, ln *Listener) {
		near, far := connect(t, client, ln)
		otherNear, otherFar := connect(t, client, ln)
		hungUp := make(chan struct{})
		far.(*Stream).OnHangUp(func() { close(hungUp) })
		if _, err := near.Write([]byte("request")); err != nil {
			t.Fatal(err)
		}
		if err := near.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		<-hungUp
		expect(t, far, "request", nil)
		expect(t, far, "", io.EOF)
		if _, err := near.Write([]byte("more")); err == nil {
			t.Error("a write after CloseWrite has succeeded")
		}
		if _, err := far.Write([]byte("response")); err != nil {
			t.Fatal(err)
		}
		expect(t, near, "response", nil)

		closed := make(chan struct{})
		otherFar.(*Stream).OnHangUp(func() { close(closed) })
		if _, err := otherNear.Write([]byte("unaffected")); err != nil {
			t.Fatal(err)
		}
		expect(t, otherFar, "unaffected", nil)
		_ = otherNear.Close()
		<-closed
	})
}
