package broker

import (
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/broker/internal/spooling"
	"github.com/queengate/queengate/internal/network/netconn"
	"github.com/queengate/queengate/wire"
)

// A push collects its items by partition, commits them with those of other requests, and responds. This file has that order.
//
//	push_batch.go    the items, grouped by partition and without repeated ids
//	push_submit.go   finding or creating the partitions, and the group commit (package groupcommit)
//	push_spool.go    keeping messages on disk while the database is unavailable
//	push_results.go  the result of each item
//	push_unique.go   a push with dedupUntil, which has a commit of its own
//	push_kafka.go    the batches of a Kafka producer

// push stores the items of a request and responds 201 with a result for each, in request order.
//
// All queues and partitions are looked up or created before the first item is written, so a request that exceeds a limit
// stores nothing. Payloads alias the request body, which is valid until the handler returns.
func (b *Broker) push(x *httpapi.Exchange) error {
	p := pushBatches.Get().(*pushBatch)
	p.b, p.caller, p.span, p.client = b, &x.Caller, x.Span, &x.HangUp
	err := p.run(x)
	p.free() // not deferred: after a panic, the committer may still use its frames
	return err
}

func (p *pushBatch) run(x *httpapi.Exchange) error {
	if err := x.Parser.ScanPush(x.Body, p.each); err != nil {
		return err
	}
	storeItems := (*pushBatch).storeOrdinary
	if p.unique {
		storeItems = (*pushBatch).storeUnique
	}
	results, err := storeItems(p, x)
	if err != nil {
		return err
	}
	p.b.metrics.pushed(len(results))
	if n := storedCount(results); n < len(results) {
		x.Ctx.Response.Header.Set(wire.HeaderStored, strconv.Itoa(n))
	}
	x.Reply(fasthttp.StatusCreated, func(dst []byte) []byte { return wire.AppendPushResults(dst, results) })
	return nil
}

// storeOrdinary stores a push without dedupUntil, in commits that it shares with other requests.
func (p *pushBatch) storeOrdinary(x *httpapi.Exchange) ([]wire.PushResult, error) {
	if err := p.storeOrSpool(x); err != nil {
		return nil, err
	}
	results, refusal := p.results()
	if refusal != nil {
		return nil, refusal
	}
	if p.repeatsCancelled {
		x.Parser.Warn(jobid.WarnCancelled)
	}
	p.record()
	return results, nil
}

// storeOrSpool gives every item a result. It refuses the items that it would have to spool against the request's wish.
func (p *pushBatch) storeOrSpool(x *httpapi.Exchange) error {
	asked, err := wire.ParseSpooling(x.Ctx.URI().QueryString())
	if err != nil {
		return err
	}
	if p.confined() {
		asked = wire.SpoolNever
	}
	spools := asked == wire.SpoolAlways || asked == wire.SpoolUnordered && p.knownUnordered()
	cause := p.checkDirect(x, spools)
	switch {
	case p.client.Gone(): // while the push waited for the spool to drain
		return netconn.ErrWithdrawn
	case cause == nil:
		return p.store(x.Begin, spools)
	case !spools || !p.b.spool.Enabled() || cause == spooling.ErrThrottled:
		return cause
	}
	p.spool(x.Begin, cause)
	return nil
}

// store writes the batch to the database. If spools is set, items that fail because of an outage go to the spool.
func (p *pushBatch) store(now time.Time, spools bool) error {
	if err := p.admit(); err != nil {
		return err
	}
	err := p.resolve(p.groups)
	if err == nil {
		err = p.submitAll()
	}
	if err == nil {
		p.retryMissing()
	}
	if spools && p.b.spool.Enabled() {
		return p.spoolFailed(now, err)
	}
	return err
}
