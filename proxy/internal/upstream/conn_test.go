package upstream

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
	"testing"
	"time"
)

func TestIdleConnectionsExpireWithoutTraffic(t *testing.T) {
	t.Parallel()
	conns, start := &connPool{max: 8}, time.Now()
	old, _ := net.Pipe()
	recent, _ := net.Pipe()
	conns.put(&conn{Conn: old, index: -1}, start)
	conns.put(&conn{Conn: recent, index: -1}, start.Add(idleTimeout))
	conns.expire(start.Add(idleTimeout + time.Second))
	open := func(c net.Conn) bool { return c.SetDeadline(time.Time{}) == nil }
	if conns.idleCount() != 1 || open(old) || !open(recent) {
		t.Errorf("%d idle; old open: %v, recent open: %v", conns.idleCount(), open(old), open(recent))
	}
}

const testTimeout = 20 * time.Second

func TestReadyWithinDoesNotConsumeResponse(t *testing.T) {
	t.Parallel()
	release := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		body := <-release
		if body == "" {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, body)
	}))
	t.Cleanup(server.Close)
	t.Cleanup(func() { close(release) })
	d := &dialer{connectTimeout: testTimeout, maxIdle: 1}
	b := &Broker{Address: server.Listener.Addr().String()}
	b.conns.max = 1
	t.Cleanup(b.conns.closeAll)
	depart := func() *Request {
		f, err := d.send(&b.conns, b, nil, []byte("GET / HTTP/1.1\r\nHost: b\r\n\r\n"), nil, time.Now(), time.Now().Add(testTimeout))
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	f := depart()
	for range 3 {
		if f.ReadyWithin(time.Nanosecond) {
			t.Error("an answer before it was given")
		}
	}
	release <- "late"
	a, _, err := f.readResponse()
	if err != nil {
		t.Fatal(err)
	}
	a.Discard()
	f = depart()
	release <- "soon"
	if !f.ReadyWithin(testTimeout) {
		t.Error("no answer")
	}
	if a, _, err = f.readResponse(); err != nil || a.Size() != len("soon") {
		t.Fatalf("got %v, %v", a, err)
	}
	a.Discard()
	f = depart()
	release <- ""
	if !f.ReadyWithin(testTimeout) {
		t.Error("a broken connection is waited for")
	}
	if a, progress, err := f.readResponse(); err == nil || progress != Sent {
		t.Errorf("got %v, %v, %v", a, progress, err)
	}
}

func TestDialRetriesFullBacklog(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Bind(fd, &syscall.SockaddrUnix{Name: path}); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Listen(fd, 1); err != nil {
		t.Fatal(err)
	}
	f := os.NewFile(uintptr(fd), path)
	defer f.Close()
	ln, err := net.FileListener(f)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	d := &dialer{connectTimeout: testTimeout}
	for {
		c, err := net.Dial("unix", path)
		if err != nil {
			break // it is full
		}
		defer c.Close()
	}
	if c, err := d.dial(path, time.Now()); err == nil {
		t.Error("there was a place")
		c.Close()
	}
	dialled := make(chan error, 1)
	go func() {
		c, err := d.dial(path, time.Now().Add(testTimeout))
		if err == nil {
			err = c.Close()
		}
		dialled <- err
	}()
	retrying := regexp.MustCompile(`time\.Sleep\(.*\n.*\n.*dialer\)\.dial\(`)
	stacks := make([]byte, 1<<20)
	for len(dialled) == 0 && !retrying.Match(stacks[:runtime.Stack(stacks, true)]) {
		runtime.Gosched() // bounded by the dial deadline
	}
	c, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := <-dialled; err != nil {
		t.Error(err)
	}
}

func TestMissingSocketIsUnreachable(t *testing.T) {
	t.Parallel()
	if _, err := new(dialer).dial(filepath.Join(t.TempDir(), "s"), time.Now().Add(testTimeout)); !unreachable(err) {
		t.Errorf("got %v, want an error that counts against the broker", err)
	}
}
