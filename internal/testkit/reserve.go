package testkit

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
)

// TryReserve reserves a numbered resource until the test ends. It returns false if a test of any package already has it.
func TryReserve(t testing.TB, kind string, n int) bool {
	t.Helper()
	dir, err := CacheDir(kind)
	if err != nil {
		t.Fatal(err)
	}
	lock, err := os.Create(filepath.Join(dir, strconv.Itoa(n)))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		lock.Close()
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			t.Fatal(err)
		}
		return false
	}
	t.Cleanup(func() { lock.Close() })
	return true
}

var portSerial atomic.Int64

// FreePort returns an unused port of 127.0.0.1, below the range that the system assigns to connections. The port stays reserved
// until the test ends, so a stopped server can get it back.
func FreePort(t testing.TB) int {
	t.Helper()
	for range 1000 {
		port := 10_000 + int(portSerial.Add(1)+int64(os.Getpid())*37)%20_000
		if !TryReserve(t, "ports", port) {
			continue
		}
		if ln, err := net.Listen("tcp", loopback(port)); err == nil && ln.Close() == nil {
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// FreeAddr is FreePort as host:port.
func FreeAddr(t testing.TB) string {
	t.Helper()
	return loopback(FreePort(t))
}

func loopback(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }
