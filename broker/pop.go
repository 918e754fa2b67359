package broker

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/broker/internal/activity"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/park"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/netconn"
	"github.com/queengate/queengate/wire"
)

const (
	// maxCandidates bounds the partitions one claim looks at.
	maxCandidates = 64
	// maxPopBytes bounds the payload of one answer. The first message is delivered whatever its size.
	maxPopBytes = 16 << 20
	// maxIdleClaims bounds the claims of one pop that does not wait: each of them found its partitions taken or empty.
	maxIdleClaims = 4
	// awayPause spaces the attempts of a poll while the database is away.
	awayPause = 500 * time.Millisecond
	// defaultLease is for a queue whose lease time is not set.
	defaultLease = 60 * time.Second
)

// pop claims messages of a queue, of one partition, or of the queues of a namespace or task: 200 with messages, or 204.
// A pop that asked for conflation gets 200 always: its client stops when the word is not echoed.
//
// Its ticket is taken before anything else, so that no push between a claim and a wait is missed. A waiting poll is
// held while the database is away and ends in 204, unless it acknowledges by itself and a claim of its may have gone
// through: then what it took is gone, and its client must hear of it. A poll whose client hangs up receives nothing.
func (b *Broker) pop(x *httpapi.Exchange) error {
	q, err := wire.ParsePopQuery(x.Ctx.URI().QueryString())
	if err != nil {
		return err
	}
	if err := refusable(x.Route.Op, &q); err != nil {
		x.ErrorPrefix = []byte(`"success":false,"messages":[],`)
		return err
	}
	p := b.beginPop(x, x.Route.Op, x.Params, q)
	defer p.conclude()
	return p.run()
}

// beginPop registers a pop of the route op. The caller concludes it.
func (b *Broker) beginPop(x *httpapi.Exchange, op wire.Op, params wire.Params, q wire.PopQuery) *popping {
	if !q.TimeoutGiven {
		q.Timeout = b.cfg.PopTimeout
	}
	p := &popping{
		b: b, x: x, q: q,
		key:      park.Key{Tenant: x.Caller.Tenant, Queue: params[0], Group: q.Group},
		deadline: x.Begin.Add(q.Timeout - wire.PollMargin(q.Timeout)),
	}
	var pin park.Pin
	reader := activity.OnQueue(p.key.Tenant, p.key.Queue, q.Group)
	switch op {
	case wire.OpPopPartition:
		p.pinned, p.partition, pin.Name = true, params[1], params[1]
	case wire.OpPopDiscover:
		p.scope = b.scopes.enter(store.Scope{Tenant: p.key.Tenant, Namespace: q.Namespace, Task: q.Task})
		p.key.Queue, reader = p.scope.name, activity.Key{Scope: p.scope.Scope, Group: q.Group}
	}
	p.poll = b.activity.Begin(reader)
	p.ticket = b.park.Join(p.key, pin)
	p.ticket.Attach(p)
	b.metrics.pops[p.pinned].Inc()
	p.size()
	return p
}

// popping is one pop on its way.
type popping struct {
	b          *Broker
	x          *httpapi.Exchange
	q          wire.PopQuery
	key        park.Key
	pinned     bool
	partition  string          // of a pinned pop
	result     []byte          // of the ack or transaction that asked for the pop, once it has succeeded; else nil
	scope      *scope          // of a discovery pop, else nil
	budget     int             // messages
	partitions int             // that may be claimed; 0: no cap
	width      int             // partitions to look at
	pilot      *wire.Autopilot // what was chosen for it, nil when it chose itself
	conflate   bool            // its group does; known when the ring is prepared
	conflict   bool            // it asked for what its group does not do
	deadline   time.Time
	holdUntil  time.Time // end of minPopWaitTime, counted from the first partition in hand
	ticket     *park.Ticket
	poll       activity.Poll
	delivered  bool
	queueID    int64                // of the first queue that the pop found under its name; 0: none yet
	missed     bool                 // its last claim took nothing
	handoff    *handoff             // its claim in a push that is under way, or nil
	unsure     bool                 // a claim that acknowledges by itself ended without an answer
	over       bool                 // ended while it held what it had
	wake       park.Wake            // how
	watch      *netconn.HangUpWatch // nil before the first wait in the handler's goroutine

	// Of a pop that waits without a goroutine, or has: see detach.
	conn          *netconn.Detached // while it waits
	detachedWatch *netconn.Watcher  // from the first such wait on
	vanished      atomic.Bool       // the client has hung up
	woken         park.Wake         // what ended the wait
	inPlace       bool              // it must not wait so
}

func (p *popping) close() {
	if got := p.endHandoff(); got != nil { // woken, but the server had no place for it
		p.release(got)
		p.x.ReleaseResponse()
	}
	p.ticket.Leave()
	p.poll.End(p.delivered)
	if p.scope != nil {
		p.scope.leave()
	}
	if p.watch != nil {
		p.watch.Stop()
	}
	if p.detachedWatch != nil {
		p.detachedWatch.Stop()
	}
}

// run claims and waits by turns until the pop is answered or detached.
func (p *popping) run() error {
	if got := p.endHandoff(); got != nil {
		return p.deliver(got)
	}
	for idle := 1; ; idle++ {
		if !p.b.switches.PopsAllowed() {
			if w := p.waitOutMaintenance(); w != park.Ready {
				return p.end(w)
			}
			continue
		}
		got, looked, err := p.attempt()
		if got == nil {
			p.x.ReleaseResponse()
		}
		switch {
		case errors.Is(err, httpapi.ErrResponseBudget):
			return p.endOverBudget()
		case err != nil && p.q.Wait && (httpapi.DBUnavailable(err) || httpapi.IsNoTurn(err)) && !p.unsure:
			if w := p.rest(); w != park.Ready {
				return p.end(w)
			}
			continue
		case err != nil:
			p.ticket.Return(awayPause)
			return err
		case p.over:
			return p.end(p.wake)
		case got != nil:
			return p.deliver(got)
		case looked && (p.q.Wait && time.Now().Before(p.deadline) || idle < maxIdleClaims):
			continue
		case !p.q.Wait && p.b.databaseLost():
			// Nothing is ready as far as this broker knows, and it knows that it is behind.
			return &wire.Error{Code: wire.DatabaseUnavailable, Outcome: wire.OutcomeNone}
		case !p.q.Wait || p.waitsElsewhere():
			return p.end(park.Deadline)
		}
		if p.detach() {
			return nil
		}
		if w := p.ticket.Wait(p.deadline, p.gone()); w != park.Ready {
			return p.end(w)
		}
	}
}

// conclude ends a pop unless it has been detached.
func (p *popping) conclude() {
	if !p.x.Parked {
		p.close()
	}
}
