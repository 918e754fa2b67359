package rawio

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"
)

func sockets(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if near, err = net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr)); err == nil {
		far, err = ln.AcceptTCP()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close(); far.Close() })
	return near, far
}

func TestWritesLargerThanTheSocketBufferArriveWhole(t *testing.T) {
	t.Parallel()
	near, far := sockets(t)
	near.SetWriteBuffer(4 << 10)
	sent := make([]byte, 4*maxSize)
	rand.NewChaCha8([32]byte{}).Read(sent)
	go func() {
		defer near.Close()
		for chunk := range slices.Chunk(sent, maxSize) {
			if n, err := New(near).Write(chunk); n != len(chunk) || err != nil {
				t.Errorf("wrote %d of %d bytes: %v", n, len(chunk), err)
			}
		}
	}()
	if got, err := io.ReadAll(New(far)); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(sent), err)
	}
}

func TestErrorsAreThoseOfTheNetPackage(t *testing.T) {
	t.Parallel()
	for want, cause := range map[error]func(near, far *net.TCPConn){
		os.ErrDeadlineExceeded: func(near, _ *net.TCPConn) { near.SetDeadline(time.Now()) },
		net.ErrClosed:          func(near, _ *net.TCPConn) { near.Close() },
		syscall.ECONNRESET:     func(_, far *net.TCPConn) { far.SetLinger(0); far.Close() },
	} {
		near, far := sockets(t)
		c := New(near)
		cause(near, far)
		n, err := c.Read(make([]byte, 1))
		if op, ok := err.(*net.OpError); n != 0 || !errors.Is(err, want) || !ok || op.Op != "read" {
			t.Errorf("read %d bytes with %v, want %v", n, err, want)
		}
		if n, err := c.Write([]byte{1}); n != 0 || err == nil {
			t.Errorf("after %v: wrote %d bytes with %v", want, n, err)
		}
	}
}
