package pg

import (
	"context"
	"net"
	"time"
)

// TCP timeouts that detect a vanished server. Committing statements have no deadline, so without these they would wait about
// 15 minutes for TCP to give up. A slow server still acknowledges the probes, however long its statement takes.
const (
	deadAfter  = 5 * time.Second // for unacknowledged bytes, or unanswered probes on an idle connection
	probeIdle  = 2 * time.Second
	probeEvery = time.Second
	probeCount = 3
)

// dial connects with those timeouts. ctx bounds only the connection attempt.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: probeIdle, Interval: probeEvery, Count: probeCount},
		Control:         userTimeout,
	}
	return d.DialContext(ctx, network, address)
}
