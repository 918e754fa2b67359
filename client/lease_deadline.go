package client

import (
	"context"
	"time"

	"github.com/queengate/queengate/wire"
)

// A consumer gives a lease up at its deadline, which reports of an outage can move. See "Outages" in docs/design/sdks.md.

// maxOutageExtension is how long outage reports can keep a lease beyond its expiry.
const maxOutageExtension = 10 * time.Minute

// leaseTerm describes a consumer's lease by the local clock. Without an expiry, it adds no retries.
type leaseTerm struct {
	length    time.Duration
	expiry    time.Time
	unordered bool
	polling   context.Context // ends when the consumer stops; nil without an expiry
}

// underLease returns a copy of c whose timeouts and retries follow a consumer's lease.
func (c *Client) underLease(lease leaseTerm) *Client {
	leased := *c
	leased.lease = lease
	return &leased
}

// noteOutage records an outage report. The server extends leases after such an outage.
func (c *Client) noteOutage(code wire.Code) {
	if c.lease.length > 0 && (code == wire.DatabaseUnavailable || code == wire.BrokerUnavailable || code == wire.ClusterMoving) {
		c.lastOutageReport.Store(new(time.Now()))
	}
}

// noteFailure is noteOutage for a failed request, which can also show that no gateway runs.
func (c *Client) noteFailure(e *Error) {
	if c.noteOutage(e.Code); c.lease.length > 0 && e.gatewayDown() {
		c.lastGatewayDown.Store(new(time.Now()))
	}
}

// leaseLeft returns the time until the lease deadline. It is not positive after that, or without a lease. A gateway that is
// down for this worker may serve others, so that prolongs no lease of an ordered partition.
func (c *Client) leaseLeft() time.Duration { return c.leftAfterReports(c.lease.unordered) }

func (c *Client) leftAfterReports(withGatewayDown bool) time.Duration {
	report := c.lastOutageReport.Load()
	if down := c.lastGatewayDown.Load(); withGatewayDown && down != nil && (report == nil || down.After(*report)) {
		report = down
	}
	left := time.Until(c.lease.expiry)
	if report != nil {
		left = max(left, min(c.lease.length-time.Since(*report), left+maxOutageExtension))
	}
	return left
}

// retryLeft returns how long a lease keeps k going beyond its budget, after the failure e. A late ack is at worst refused, so it
// waits for a gateway on any queue, unless that would delay a shutdown.
func (c *Client) retryLeft(k *call, e *Error) time.Duration {
	switch {
	case !k.leaseSlot || c.lease.polling == nil:
		return c.leaseLeft()
	case c.lease.polling.Err() != nil:
		return c.leftAfterReports(false)
	case e.Status == 0:
		return time.Until(c.lease.expiry) + maxOutageExtension
	}
	return c.leftAfterReports(true)
}

// isLateAck reports whether k is an ack that begins after its lease deadline, not counting reports that no gateway runs. Such an
// ack has no retry budget once the consumer stops, because it would delay the shutdown.
func (c *Client) isLateAck(k *call) bool {
	return k.leaseSlot && c.lease.polling != nil && c.leftAfterReports(false) <= 0
}
