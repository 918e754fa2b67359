package edge

import (
	"net/netip"
	"testing"
)

func TestConnectionsAreLimitedPerAddress(t *testing.T) {
	t.Parallel()
	w := newConnLimits(&Config{MaxConns: 5, MaxAddressConns: 2})
	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	six, same := netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::ffff:1")
	local := netip.MustParseAddr("127.0.0.1")
	enter := func(addr netip.Addr, want bool) {
		t.Helper()
		if got := w.enter(addr); got != want {
			t.Fatalf("%s: enters %v, want %v", addr, got, want)
		}
	}
	leave := func(addr netip.Addr) { w.leave(&Conn{Client: Client{Addr: addr}}) }
	enter(a, true)
	enter(a, true)
	enter(a, false)
	enter(b, true)
	leave(a)
	enter(a, true)
	leave(a)
	leave(a)
	leave(b)
	enter(six, true)
	enter(same, true)
	enter(six, false)
	leave(six)
	leave(same)
	for range 5 {
		enter(local, true)
	}
	enter(local, false)
	for range 5 {
		leave(local)
	}
	if w.open.Load() != 0 || len(w.perAddress) != 0 {
		t.Errorf("left over: %d open, %v", w.open.Load(), w.perAddress)
	}
}
