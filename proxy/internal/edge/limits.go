package edge

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// connLimits counts open connections, in total and per address. Safe for concurrent use.
type connLimits struct {
	max, maxAddress int
	open            atomic.Int64

	// mu guards perAddress and conns.
	mu         sync.Mutex
	perAddress map[netip.Addr]int
	conns      map[*Conn]struct{}
}

func newConnLimits(c *Config) *connLimits {
	return &connLimits{
		max: c.MaxConns, maxAddress: c.MaxAddressConns,
		perAddress: map[netip.Addr]int{}, conns: map[*Conn]struct{}{},
	}
}

// limitKey returns the key under which an address is limited. An IPv6 customer owns a whole /64.
func limitKey(a netip.Addr) netip.Addr {
	if a.Is6() {
		p, err := a.Prefix(64)
		if err != nil {
			return a // cannot happen: 64 fits
		}
		return p.Addr()
	}
	return a
}

func (l *connLimits) isLimited(a netip.Addr) bool {
	return l.maxAddress >= 0 && a.IsValid() && !a.IsLoopback()
}

// limitedAddr is the address whose connection limit applies. A trusted proxy has none: it carries many clients.
func (c *Conn) limitedAddr() netip.Addr {
	if c.Client.trusted {
		return netip.Addr{}
	}
	return c.Client.Addr
}

// acquire counts a new connection, or reports false if a limit is reached.
func (l *connLimits) acquire(a netip.Addr) bool {
	if l.open.Add(1) > int64(l.max) {
		l.open.Add(-1)
		return false
	}
	if !l.isLimited(a) {
		return true
	}
	key := limitKey(a)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.perAddress[key] >= l.maxAddress {
		l.open.Add(-1)
		return false
	}
	l.perAddress[key]++
	return true
}

// track registers an open connection for closeAll.
func (l *connLimits) track(c *Conn) {
	l.mu.Lock()
	l.conns[c] = struct{}{}
	l.mu.Unlock()
}

// closeAll closes all open connections and returns how many there were.
func (l *connLimits) closeAll() int {
	l.mu.Lock()
	conns := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range conns {
		c.lingers.Store(false)
		_ = c.Close() // its server notices
	}
	return len(conns)
}

// release undoes acquire and track.
func (l *connLimits) release(c *Conn) {
	l.open.Add(-1)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
	if !l.isLimited(c.limitedAddr()) {
		return
	}
	key := limitKey(c.Client.Addr)
	if l.perAddress[key]--; l.perAddress[key] <= 0 {
		delete(l.perAddress, key)
	}
}
