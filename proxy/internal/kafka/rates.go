package kafka

import (
	"time"

	"github.com/queengate/queengate/wire"
)

// longPipeline is the number of requests behind one from which it does not wait for a rate. Most producers have at most five in flight.
// kafkajs and librdkafka can have thousands, which take seconds to store, and of which the socket shows only the first.
const longPipeline = 16

// attemptAtRate sends batches when the rate admits them. If their client would time out before that, it sends them anyway and
// charges them afterwards, because some producers resend failed requests out of order. Beyond the overdraft, the rate refuses them.
func (c *conn) attemptAtRate(batches []*batch, deadline time.Time) (debt time.Duration, r *refusal) {
	e := encoder{session: c.session}
	defer e.release()
	if c.unacked { // nobody waits for a response
		return c.attempt(&e, batches, time.Until(deadline), false)
	}
	if c.reverses {
		return c.attemptBeforeTimeout(&e, batches)
	}
	due := c.due(deadline)
	debt, r = c.attempt(&e, batches, time.Until(due), false)
	if !r.limited() {
		return debt, r
	}
	if !c.session.MayKeepBody() {
		e.release()
	}
	if !c.wait(min(r.RetryAfter, time.Until(due))) {
		return 0, r
	}
	debt, r = c.attempt(&e, batches, 0, true)
	if !r.limited() || !time.Now().Before(deadline) {
		return debt, r
	}
	c.session.DropRefusal()
	return c.attempt(&e, batches, time.Until(deadline), false)
}

// due returns until when the current request can wait for a rate, so that neither it nor those behind it time out.
func (c *conn) due(deadline time.Time) time.Time {
	if c.session.Unread() > longPipeline*c.size {
		return c.start
	}
	return deadline.Add(-c.queued)
}

// needsThrottle reports whether a producer should be given a throttle time. After one, kafka-python 2.3 sleeps until its next
// send, and its buffered records expire. So a wait that fits into the next request is spent here, for any client.
func (c *conn) needsThrottle(millis int32, patience time.Duration) bool {
	return int64(millis) > patience.Milliseconds() && !c.isKafkaPython()
}

// limited reports whether r, which may be nil, is the refusal of a rate.
func (r *refusal) limited() bool { return r != nil && r.Code == wire.RateLimited }

// byRate is like limited, but false for a paused cluster.
func (r *refusal) byRate() bool { return r.limited() && r.limit != "" }
