package proxy

import (
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/proxy/internal/upstream"
	"github.com/queengate/queengate/wire"
)

// maxMoveWait is how long a request waits while its cluster is paused for a move. It covers a gateway's takeover of the
// move, and stays below the 30 seconds after which many clients give up.
const maxMoveWait = 25 * time.Second

// refusedForMove reports a response by which a broker refuses a cluster that is paused or has left its cell.
func refusedForMove(a *upstream.Response) bool {
	return a.Status() == fasthttp.StatusServiceUnavailable && codeOfResponse(a.Status(), a.Peek()) == wire.ClusterMoving
}

// movePause returns how long to wait before such a request is sent again.
func (ex *exchange) movePause() time.Duration {
	return min(max(time.Since(ex.start)/8, 20*time.Millisecond), 250*time.Millisecond)
}

// followMove makes the request go to the cluster's current cell.
func (g *Gateway) followMove(ex *exchange) {
	if now := g.book.Snapshot().ClusterByID(ex.cluster.ID); now != nil && now.Cell != ex.cluster.Cell {
		ex.cluster = now
	}
}

// shouldWaitForMove reports whether a response refuses a moving cluster, and the request may still wait for the move.
func (call *brokerCall) shouldWaitForMove(a *upstream.Response) bool {
	switch {
	case !refusedForMove(a):
		return false
	case call.pausedAt.IsZero():
		call.pausedAt = time.Now()
	case time.Since(call.pausedAt) > maxMoveWait:
		return false
	}
	select {
	case <-call.fetch.canceled:
		return false
	case <-call.gateway.parked.Draining():
		return false
	default:
		return true
	}
}

// waitForMove pauses without holding a slot, and then restarts the call in the cell that the cluster has by then.
func (call *brokerCall) waitForMove() (e *wire.Error) {
	g, ex := call.gateway, &call.conn.ex
	ex.leaveSlot()
	time.Sleep(ex.movePause())
	g.followMove(ex)
	if call.pool, call.token, e = g.poolAndToken(ex); e != nil {
		return e
	}
	if !ex.enterSlot(g.cfg.SlotWait, call.fetch.canceled) {
		return errFull()
	}
	if ex.hold > 0 { // a second full wait could outlast the client
		call.body = ex.dropWait(call.body)
	}
	call.tried, call.deadline = nil, time.Now().Add(g.cfg.UpstreamTime)
	return nil
}
