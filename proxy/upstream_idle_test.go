package proxy

import (
	"net"
	"testing"
	"time"
)

func TestIdleConnectionsExpireWithoutTraffic(t *testing.T) {
	t.Parallel()
	conns, start := &upstreamConns{max: 8}, time.Now()
	old, _ := net.Pipe()
	recent, _ := net.Pipe()
	conns.put(&upstreamConn{Conn: old, place: -1}, start)
	conns.put(&upstreamConn{Conn: recent, place: -1}, start.Add(upstreamIdle))
	conns.expire(start.Add(upstreamIdle + time.Second))
	open := func(c net.Conn) bool { return c.SetDeadline(time.Time{}) == nil }
	if conns.idleCount() != 1 || open(old) || !open(recent) {
		t.Errorf("%d idle; old open: %v, recent open: %v", conns.idleCount(), open(old), open(recent))
	}
}
