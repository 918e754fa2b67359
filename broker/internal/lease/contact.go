package lease

import (
	"sync/atomic"
	"time"
)

const (
	// maxGatewaySilence is how long a broker may hear no gateway before it suspends its regular heartbeat. Gateways announce
	// themselves every second.
	maxGatewaySilence = 3 * time.Second
	// contactResolution limits how often requests write the shared times.
	contactResolution = 100 * time.Millisecond
)

// Contact records when workers could last reach a broker that is behind gateways. While they cannot, the broker writes no regular
// heartbeat, so a time in which no broker hears a gateway is an outage of the cell. It is safe for concurrent use.
type Contact struct {
	gateway atomic.Pointer[time.Time]
	direct  atomic.Pointer[time.Time]
}

// HeardGateway records an announcement or a request of a gateway. The broker's start counts as one, so that the wait for the
// first gateway is bounded too.
func (c *Contact) HeardGateway(now time.Time) { advance(&c.gateway, now) }

// HeardDirectClient records a consumer's request that no announcing gateway has sent. Such a client may be silent between its
// requests, so it counts as present for maxOutage.
func (c *Contact) HeardDirectClient(now time.Time) { advance(&c.direct, now) }

func advance(last *atomic.Pointer[time.Time], now time.Time) {
	if t := last.Load(); t == nil || now.Sub(*t) > contactResolution {
		last.Store(new(now))
	}
}

// Lost reports whether no worker can reach the broker, unless that has lasted for maxOutage.
func (c *Contact) Lost(now time.Time) bool {
	gateway, direct := c.gateway.Load(), c.direct.Load()
	if gateway == nil || direct != nil && now.Sub(*direct) < maxOutage {
		return false
	}
	silence := now.Sub(*gateway)
	return silence > maxGatewaySilence && silence < maxOutage
}
