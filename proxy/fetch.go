package proxy

import (
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/proxy/internal/longpoll"
	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// forwardWaitingFetch forwards a fetch that asked to wait. If admission gave it no parked slot, the broker gets the same
// entries without the wait.
func (g *Gateway) forwardWaitingFetch(ctx *fasthttp.RequestCtx, c *clientConn, body []byte, quotaReq *quota.Request) {
	if quotaReq.Wait {
		demand := c.ex.load.Demand
		demand.Park(time.Now())
		defer func() { demand.Unpark(time.Now()) }()
	} else {
		body = c.ex.withoutWait(body)
	}
	g.callBroker(ctx, c, body, quotaReq)
}

// parkedFetch is a request that waits at its broker: a fetch, or a Kafka JoinGroup or SyncGroup. It is canceled when its
// client hangs up, its credential is revoked or the gateway drains. The zero value is a request that does not wait.
type parkedFetch struct {
	request  *longpoll.Request
	upstream *upstream.Call
	canceled <-chan struct{}
	client   *netconn.HangUp
}

// parkFetch registers a request that waits for ex.hold, and returns the deadline for its response. The caller must call
// unparkFetch.
func (g *Gateway) parkFetch(c *clientConn) (_ parkedFetch, deadline time.Time) {
	end := time.Now().Add(c.ex.hold)
	r := g.park(c, end)
	g.metrics.parked.Inc()
	c.WatchHangUp(r)
	return parkedFetch{r, r.Call, r.Done(), &c.HangUp}, end.Add(max(g.cfg.UpstreamTime, g.cfg.LongPollGrace))
}

func (g *Gateway) unparkFetch(f parkedFetch) {
	f.client.End()
	g.metrics.parked.Dec()
	g.parked.Remove(f.request)
}

// err returns why the fetch was canceled, or nil.
func (f parkedFetch) err() error {
	if f.upstream == nil {
		return nil
	}
	return f.upstream.Err()
}

// dropWait turns the request into one that does not wait, and returns its new body.
func (ex *exchange) dropWait(body []byte) []byte {
	ex.hold = 0
	if ex.withoutWait == nil {
		return body
	}
	return ex.withoutWait(body)
}

// fetchWithoutWait returns the body of an HTTP fetch that reads the same entries and does not wait.
func fetchWithoutWait(body []byte) []byte {
	r, _ := wire.ScanFetch(body) // measure has accepted it
	dst := append(make([]byte, 0, len(body)), `{"entries":[`...)
	for i, e := range r.Entries {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = wire.AppendString(append(dst, `{"queue":`...), e.Queue)
		dst = wire.AppendString(append(dst, `,"partition":`...), e.Partition)
		dst = strconv.AppendInt(append(dst, `,"offset":`...), e.Offset, 10)
		dst = strconv.AppendInt(append(dst, `,"maxBytes":`...), e.MaxBytes, 10)
		dst = append(dst, '}')
	}
	return append(dst, "]}"...)
}

// endInterruptedFetch responds to a waiting fetch that was canceled. After a drain it repeats the fetch without the wait.
func (g *Gateway) endInterruptedFetch(ctx *fasthttp.RequestCtx, c *clientConn, cause error, body []byte, quotaReq *quota.Request) {
	if cause != longpoll.ErrDraining {
		g.endCanceled(ctx, c, cause)
		return
	}
	if c.ex.withoutWait == nil {
		g.endCanceled(ctx, c, &wire.Error{Code: wire.Draining})
		return
	}
	c.ex.leaveSlot()
	g.callBroker(ctx, c, c.ex.dropWait(body), quotaReq)
}
