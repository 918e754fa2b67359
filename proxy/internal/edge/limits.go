package edge

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// connLimits counts open connections, in all and per address. Safe for concurrent use.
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

// limitKey is what connections are counted under: an IPv6 customer owns a whole /64.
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

func (l *connLimits) counted(a netip.Addr) bool {
	return l.maxAddress >= 0 && a.IsValid() && !a.IsLoopback()
}

// limitedAddr is the address whose connection limit applies. A trusted proxy has none: it carries many clients.
func (c *Conn) limitedAddr() netip.Addr {
	if c.Client.trusted {
		return netip.Addr{}
	}
	return c.Client.Addr
}

// enter counts a new connection, or reports that a wall is reached.
func (l *connLimits) enter(a netip.Addr) bool {
	if l.open.Add(1) > int64(l.max) {
		l.open.Add(-1)
		return false
	}
	if !l.counted(a) {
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

// keep remembers an open connection, so that it can be cut.
func (l *connLimits) keep(c *Conn) {
	l.mu.Lock()
	l.conns[c] = struct{}{}
	l.mu.Unlock()
}

// cut closes all open connections and returns how many there were.
func (l *connLimits) cut() int {
	l.mu.Lock()
	conns := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range conns {
		c.lingers.Store(false)
		_ = c.Close() // its server notices
	}
	return len(conns)
}

// leave is the counterpart of a granted enter.
func (l *connLimits) leave(c *Conn) {
	l.open.Add(-1)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
	if !l.counted(c.limitedAddr()) {
		return
	}
	key := limitKey(c.Client.Addr)
	if l.perAddress[key]--; l.perAddress[key] <= 0 {
		delete(l.perAddress, key)
	}
}
