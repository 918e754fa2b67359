package edge

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/queengate/queengate/internal/testkit/steady"
)

func TestConnectionsAreLimitedPerAddress(t *testing.T) {
	t.Parallel()
	l := newConnLimits(&Config{MaxConns: 5, MaxAddressConns: 2})
	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	six, same := netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::ffff:1")
	local := netip.MustParseAddr("127.0.0.1")
	open := map[netip.Addr][]*Conn{}
	acquire := func(addr netip.Addr, want bool) {
		t.Helper()
		c := &Conn{Client: Client{Addr: addr}}
		if got := l.acquire(c); got != want {
			t.Fatalf("%s: accepted %v, want %v", addr, got, want)
		}
		if want {
			open[addr] = append(open[addr], c)
		}
	}
	release := func(addr netip.Addr) {
		l.release(open[addr][0])
		open[addr] = open[addr][1:]
	}
	releaseUnderLoad := func(addr netip.Addr) {
		t.Helper()
		load := steady.StartFailing(t, func() error {
			c := &Conn{Client: Client{Addr: addr}}
			if !l.acquire(c) {
				return errors.New("the connection was refused")
			}
			l.release(c)
			return nil
		})
		release(addr)
		load.Finish()
	}
	acquire(a, true)
	acquire(a, true)
	acquire(a, false)
	acquire(b, true)
	releaseUnderLoad(a)
	acquire(a, true)
	release(a)
	release(a)
	release(b)
	acquire(six, true)
	acquire(same, true)
	acquire(six, false)
	release(six)
	release(same)
	for range 5 {
		acquire(local, true)
	}
	acquire(local, false)
	releaseUnderLoad(local)
	for range 4 {
		release(local)
	}
	if len(l.conns) != 0 || len(l.perAddress) != 0 {
		t.Errorf("left over: %d open, %v", len(l.conns), l.perAddress)
	}
}
