package broker

import (
	"context"
	"fmt"
	"time"

	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/netconn"
	"github.com/queengate/queengate/internal/wait"
)

// maintenanceRecheck is how long a poll waits before it checks the pop switch again: the switch may have been released
// between the last check and the start of the wait.
const maintenanceRecheck = 10 * time.Second

// waitOutMaintenance holds a long poll while pops are stopped, and ends any other pop. Ready means: check again.
func (p *popping) waitOutMaintenance() park.Wake {
	if !p.q.Wait {
		return park.Deadline
	}
	p.ticket.Return(0)
	w := p.ticket.Rest(maintenanceRecheck, p.deadline, p.gone())
	if w == park.Deadline && time.Now().Before(p.deadline) {
		return park.Ready
	}
	return w
}

// rest pauses a poll that could not use the database. During an outage it waits until the change feed works again.
func (p *popping) rest() park.Wake {
	p.ticket.Return(awayPause)
	for {
		w := p.ticket.Rest(awayPause, p.deadline, p.gone())
		if w != park.Deadline || !time.Now().Before(p.deadline) {
			return w
		}
		if !p.b.feed.Failing() && !p.b.dbHealth.Hung() {
			return park.Ready
		}
	}
}

func (p *popping) hold(queue *store.Queue) park.Wake {
	if p.holdUntil.IsZero() {
		p.holdUntil = time.Now().Add(time.Duration(queue.Options.MinPopWaitTime) * time.Millisecond)
		if p.deadline.Before(p.holdUntil) {
			p.holdUntil = p.deadline
		}
	}
	begin := time.Now()
	w := p.ticket.Hold(p.budget, p.width, p.holdUntil, p.gone())
	p.b.metrics.fillWaited(time.Since(begin))
	return w
}

// gone returns the channel that closes when the client hangs up. The look-out begins with the first wait: a pop that
// is answered at once pays nothing for it.
func (p *popping) gone() <-chan struct{} {
	if p.detachedWatch != nil {
		p.detachedWatch.Stop() // a connection can have only one watcher
		p.detachedWatch = nil
	}
	if p.watch == nil {
		c, ok := netconn.From(p.x.Ctx.Conn())
		if !ok {
			return nil
		}
		p.watch = c.Watch()
	}
	return p.watch.Gone()
}

// hungUp reports that the client of a pop that has waited is gone.
func (p *popping) hungUp() bool {
	if p.watch == nil {
		return p.vanished.Load()
	}
	select {
	case <-p.watch.Gone():
		return true
	default:
		return false
	}
}

// A pop that has to wait releases its goroutine, buffers and request. What remains takes 2 to 3 KB: a popping, its ticket,
// and a connection with a hang-up watcher. When it is woken, the server calls serve on the connection again, and the pop
// continues. See docs/design/delivery.md.

// detach ends the handler's part in a pop that waits and reports whether it did: then the handler returns at once, and
// the pop belongs to parkDetached. What cannot be detached waits in its goroutine.
func (p *popping) detach() bool {
	b := p.b
	if p.result != nil {
		p.x.Ctx.Request.ResetBody() // a request with a body cannot be detached
	}
	// A drain that began before this is seen below; one that begins afterwards waits for the pop.
	b.detached.Add(1)
	if p.inPlace || b.draining.Load() || !netconn.Detach(p.x.Ctx, p.parkDetached) {
		b.detached.Add(-1)
		return false
	}
	if p.watch != nil {
		p.watch.Stop()
		p.watch = nil
	}
	p.x.Ctx, p.x.Parked = nil, true
	return true
}

// parkDetached parks the pop when the server has let go of its connection.
func (p *popping) parkDetached(conn *netconn.Detached) {
	p.conn = conn
	if p.detachedWatch == nil {
		s, ok := conn.Watch(false, p.hangUp)
		if !ok {
			p.inPlace = true
			p.resume(park.Ready)
			return
		}
		p.detachedWatch = s // it is kept until the pop is over, so that a hang-up during a claim is seen too
	}
	w, parked := p.ticket.Park(p.deadline, p.resume)
	if !parked {
		p.resume(w)
		return
	}
	if p.vanished.Load() {
		p.ticket.Abandon() // the client hung up before the ticket was parked
	}
}

// hangUp is called by the watcher when the client hangs up.
func (p *popping) hangUp() {
	p.vanished.Store(true)
	p.ticket.Abandon()
}

// resume has the pop go on in a handler, in this goroutine, which then serves the connection.
func (p *popping) resume(w park.Wake) {
	p.woken = w
	conn := p.conn
	p.conn = nil
	if conn.Serve(p.b.server, p) {
		return
	}
	// The server has no place for it and has closed the connection.
	p.close()
	p.x.Span.End()
	p.b.metrics.inFlight.Add(-1)
	p.b.detached.Add(-1)
}

// goOn is run for a pop that was parked.
func (p *popping) goOn() error {
	defer p.conclude()
	if p.woken != park.Ready {
		return p.keepResult(p.end(p.woken))
	}
	return p.keepResult(p.run())
}

// awaitDetached waits until no pop is without a goroutine, for a broker that drains.
func (b *Broker) awaitDetached(ctx context.Context) error {
	for range wait.NowAndEvery(ctx, 5*time.Millisecond) {
		if b.detached.Load() == 0 {
			return nil
		}
	}
	return fmt.Errorf("broker: %d polls were still parked after %v", b.detached.Load(), b.cfg.DrainTimeout)
}
