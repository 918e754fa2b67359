package broker

import (
	"slices"
	"time"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/spooling"
	"github.com/queengate/queengate/wire"
)

// scheduleSubject is the subject with which gateways push the ticks of schedules.
const scheduleSubject = "schedule"

var errDatabaseLost = &wire.Error{Code: wire.DatabaseUnavailable, RetryAfter: time.Second, Outcome: wire.OutcomeNone}

// knownUnordered reports whether all queues of the push are unordered. Without its database, a broker knows only the cached ones.
func (p *pushBatch) knownUnordered() bool {
	return !slices.ContainsFunc(p.groups, func(g *pushGroup) bool { return !p.b.names.Unordered(p.caller.Tenant, g.pair.Queue) })
}

// checkDirect returns why a push must not go to the database: the operator has stopped pushes, the database is unavailable,
// or the push would overtake spooled messages. It may wait for those to be stored.
func (p *pushBatch) checkDirect(x *httpapi.Exchange, spools bool) error {
	if err := p.b.switches.CheckPush(x.Begin); err != nil || !p.b.spool.Enabled() {
		return err
	}
	switch {
	case !spools && p.b.cfg.Tenancy && p.caller.Subject == scheduleSubject:
		// Ticks are never spooled, so they cannot overtake each other. One that waited for the spool could be dropped.
		return nil
	case p.b.databaseLost():
		return errDatabaseLost
	case p.b.spool.Messages() == 0:
		return nil
	}
	hadTurn := x.EndTurn() // only a large Kafka request has one
	err := p.awaitDrain(spools)
	if err == nil && hadTurn {
		return x.TakeTurn()
	}
	return err
}

func (p *pushBatch) awaitDrain(spools bool) error {
	push := spooling.Push{Tenant: p.caller.Tenant, MaySpool: spools}
	for _, g := range p.groups {
		push.Partitions = append(push.Partitions, g.pair)
		push.Size.Messages += len(g.frames)
		for i := range g.frames {
			push.Size.Bytes += int64(len(g.frames[i].TransactionID) + len(g.frames[i].Payload))
		}
	}
	if err := p.b.spool.AwaitDrain(&push); err != nil {
		return err
	}
	return p.b.switches.CheckPush(time.Now()) // maintenance may have begun meanwhile
}

// spoolFailed spools the items that an outage has kept from the database. It returns err, the error of the whole batch, if there are none.
func (p *pushBatch) spoolFailed(now time.Time, err error) error {
	failure := err
	for _, g := range p.groups {
		if i := slices.IndexFunc(g.out, func(v groupcommit.Result) bool { return spooling.Spoolable(v.Err) }); i >= 0 {
			failure = g.out[i].Err
		}
	}
	if !spooling.Spoolable(failure) {
		return err
	}
	if p.b.isOutage(failure) {
		p.b.spool.NoteOutage()
	}
	p.spool(now, errDatabaseLost)
	return nil
}

// spool writes the messages that have no result yet, or a spoolable error, to the spool and marks them as buffered. Each
// partition keeps its request order. If the write fails, they fail. cause says why messages have no result.
func (p *pushBatch) spool(now time.Time, cause error) {
	var records spooling.Records
	for _, g := range p.groups {
		untried := len(g.out) == 0
		if untried {
			for range g.frames {
				g.out = append(g.out, groupcommit.Result{Err: cause})
			}
		}
		for i := range g.out {
			v := &g.out[i]
			if !untried && !spooling.Spoolable(v.Err) {
				continue
			}
			rec := spooling.Record{
				Accepted: now, Unsure: spooling.OutcomeUnknown(v.Err), Tenant: p.caller.Tenant, Pair: g.pair, Ceiling: p.caller.Caps.Unbounded.Ceiling,
				KeepCompleted: p.caller.Caps.CompletedRetention,
				TransactionID: g.frames[i].TransactionID, ProducerSub: g.frames[i].ProducerSub, Payload: g.frames[i].Payload,
			}
			if err := p.b.spool.Encrypt(&rec); err != nil {
				v.Err = err
				continue
			}
			if g.buffered == nil {
				g.buffered = make([]bool, len(g.out))
			}
			g.buffered[i] = true
			records.Add(&rec)
		}
	}
	err := p.b.spool.Append(p.caller.Tenant, &records)
	if err == nil {
		return
	}
	for _, g := range p.groups {
		for i := range g.buffered {
			if g.buffered[i] {
				g.out[i].Err = spooling.AppendError(g.out[i].Err, err)
			}
		}
		g.buffered = nil
	}
}
