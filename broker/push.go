package broker

import (
	"cmp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/broker/internal/kafka"
	"github.com/queengate/queengate/broker/internal/spooling"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/httpkit"
	"github.com/queengate/queengate/internal/kafkawire"
	"github.com/queengate/queengate/internal/netconn"
	"github.com/queengate/queengate/internal/tracing"
	"github.com/queengate/queengate/wire"
)

// pushRetries is how often items are retried because, between the lookup and the write, their partition was deleted or
// their queue became encrypted.
const pushRetries = 3

// errQueueChanging is the error once those retries are used up. Nothing was stored, and the client can retry soon.
var errQueueChanging = &wire.Error{Code: wire.QueueChanging, RetryAfter: time.Second, Outcome: wire.OutcomeNone}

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

// pushKafka stores the batches of a Kafka producer. It neither spools nor retries, because either would recreate a
// deleted topic.
func (b *Broker) pushKafka(x *httpapi.Exchange, appends []kafka.Append) error {
	p := &pushBatch{b: b, caller: &x.Caller, span: x.Span, client: &x.HangUp}
	p.done = p.pending.Done
	messages := 0
	for _, a := range appends {
		p.groups, messages = append(p.groups, &pushGroup{pair: a.Pair, frames: a.Frames, producer: a.Producer}), messages+len(a.Frames)
	}
	if err := p.checkDirect(x, false); err != nil {
		return err
	}
	if err := p.admit(); err != nil {
		return err
	}
	if err := p.resolve(p.groups); err != nil {
		return err
	}
	if err := p.submitAll(); err != nil {
		return err
	}
	p.missing() // evicts deleted partitions from the cache, for the client's retry
	for i, g := range p.groups {
		appends[i].Results = g.out
	}
	b.metrics.pushed(messages)
	p.record()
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
	if !p.b.spool.Enabled() || !spools {
		return err
	}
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

// retryMissing retries the items that were not stored because their partition had changed.
func (p *pushBatch) retryMissing() {
	for range pushRetries {
		missing := p.missing()
		if len(missing) == 0 {
			return
		}
		if err := p.resolve(missing); err != nil {
			e := wire.AsError(err)
			for _, g := range missing {
				g.fail(e)
			}
			return
		}
		p.submit(missing, nil)
	}
}

// pushBatch is one push request in progress. It is pooled. The zero value can collect items and resolve partitions, which
// is all that a transaction needs; submit also needs done to be set.
type pushBatch struct {
	b        *Broker
	caller   *authn.Identity
	span     tracing.Span // of the request
	items    []itemIndex
	groups   []*pushGroup
	byName   map[store.Pair]*pushGroup // index of groups, once there are many
	spare    []*pushGroup              // empty groups for reuse
	response []wire.PushResult
	pending  sync.WaitGroup

	client    *netconn.HangUp // nil if no client waits for the batch
	wait      pushWait
	withdrawn bool // set by OnHangUp

	unique           bool // some item has dedupUntil
	mixedRules       bool // two items with one id differ in it
	repeatsCancelled bool // some item is a duplicate of a cancelled job

	// Closures created once, to avoid allocations: each calls add, and done is pending.Done.
	each func(int, wire.PushItem) error
	done func()
}

var pushBatches = sync.Pool{New: func() any {
	p := new(pushBatch)
	p.each = func(_ int, item wire.PushItem) error {
		p.add(item)
		return nil
	}
	p.done = p.pending.Done
	return p
}}

const (
	// compareAll is the number of names or ids up to which a linear search is cheaper than a map.
	compareAll = 8
	// maxKeptItems bounds what a pooled batch keeps.
	maxKeptItems = 1024
)

// free returns the batch to the pool, unless it has grown large.
func (p *pushBatch) free() {
	if cap(p.items) <= maxKeptItems && len(p.groups)+len(p.spare) <= maxKeptItems {
		p.reset()
		pushBatches.Put(p)
	}
}

// reset clears the batch's references, including those to the request body.
func (p *pushBatch) reset() {
	for _, g := range p.groups {
		clear(g.frames)
		clear(g.out)
		*g = pushGroup{frames: g.frames[:0], out: g.out[:0]}
	}
	p.spare = append(p.spare, p.groups...)
	clear(p.groups)
	clear(p.items)
	clear(p.response)
	p.items, p.groups, p.response, p.byName = p.items[:0], p.groups[:0], p.response[:0], nil
	p.b, p.caller, p.span = nil, nil, tracing.Span{}
	p.client, p.wait, p.withdrawn = nil, pushWait{}, false
	p.unique, p.mixedRules, p.repeatsCancelled = false, false, false
}

// itemIndex locates the result of one item. An item that repeats a transaction id, a follower, shares the first one's
// result.
type itemIndex struct {
	group    *pushGroup
	frame    int
	follower bool
}

// pushGroup is the items of one partition, in request order.
type pushGroup struct {
	pair      store.Pair
	partition store.Partition
	frames    []segment.Frame
	out       []groupcommit.Result
	first     map[string]int // transaction id to frame, once there are many
	retry     []int          // the frames to retry
	buffered  []bool         // the frames that are in the spool; nil: none

	producer *kafkawire.Producer // of an idempotent Kafka batch

	until   map[int]wire.DedupUntil // by frame; nil: none has one
	encoded []segment.Frame         // frames as encodeSegment has last encrypted them
}

func (p *pushBatch) add(item wire.PushItem) {
	g := p.group(store.Pair{Queue: item.Queue, Partition: item.Partition})
	txn := string(item.TransactionID)
	p.unique = p.unique || item.DedupUntil != ""
	if txn == "" {
		txn = httpkit.NewUUID().String()
	} else if i, seen := g.find(txn); seen {
		p.items = append(p.items, itemIndex{g, i, true})
		p.mixedRules = p.mixedRules || g.until[i] != item.DedupUntil
		return
	}
	if item.DedupUntil != "" {
		if g.until == nil {
			g.until = map[int]wire.DedupUntil{}
		}
		g.until[len(g.frames)] = item.DedupUntil
	}
	p.items = append(p.items, itemIndex{g, len(g.frames), false})
	g.frames = append(g.frames, segment.Frame{TransactionID: txn, Payload: item.Content(), ProducerSub: p.caller.Subject, NewID: len(item.TransactionID) == 0})
}

// group returns the group of a partition. Most requests name one, or the same one many times in a row.
func (p *pushBatch) group(pair store.Pair) *pushGroup {
	if n := len(p.items); n > 0 {
		if last := p.items[n-1].group; last.pair == pair {
			return last
		}
	}
	if len(p.groups) <= compareAll {
		for _, g := range p.groups {
			if g.pair == pair {
				return g
			}
		}
	} else if g := p.byName[pair]; g != nil {
		return g
	}
	var g *pushGroup
	if n := len(p.spare); n > 0 {
		g, p.spare = p.spare[n-1], p.spare[:n-1]
	} else {
		g = new(pushGroup)
	}
	g.pair = pair
	p.groups = append(p.groups, g)
	switch n := len(p.groups); {
	case n == compareAll+1:
		p.byName = make(map[store.Pair]*pushGroup, 4*n)
		for _, g := range p.groups {
			p.byName[g.pair] = g
		}
	case n > compareAll:
		p.byName[pair] = g
	}
	return g
}

// find returns the frame with the transaction id. If there is none, the caller must append it as the next frame.
func (g *pushGroup) find(txn string) (int, bool) {
	if len(g.frames) <= compareAll {
		for i := range g.frames {
			if g.frames[i].TransactionID == txn {
				return i, true
			}
		}
		return 0, false
	}
	if g.first == nil {
		g.first = make(map[string]int, 4*len(g.frames))
		for i := range g.frames {
			g.first[g.frames[i].TransactionID] = i
		}
	}
	if i, ok := g.first[txn]; ok {
		return i, true
	}
	g.first[txn] = len(g.frames)
	return 0, false
}

// resolve finds or creates the partitions of groups, in one statement for all that are not cached.
func (p *pushBatch) resolve(groups []*pushGroup) error {
	var pairs []store.Pair
	var unknown []*pushGroup
	for _, g := range groups {
		if known, ok := p.b.names.Target(p.caller.Tenant, g.pair.Queue, g.pair.Partition); ok {
			g.partition = known
			continue
		}
		pairs = append(pairs, g.pair)
		unknown = append(unknown, g)
	}
	if len(pairs) == 0 {
		return nil
	}
	version := p.b.names.Version()
	span := p.span.Child("provision", tracing.Client)
	found, err := p.provision(pairs)
	endTrip(span, tracing.Cargo{Requests: 1, Items: len(pairs)}, err)
	if err != nil {
		return err
	}
	p.b.names.Put(version, found)
	for i, g := range unknown {
		g.partition = found[i]
		p.b.announcePartition(&found[i])
	}
	return nil
}

// submitAll is the first submit of a batch. If the client hangs up before any group is sent to the database, it stores nothing
// and returns netconn.ErrWithdrawn.
func (p *pushBatch) submitAll() error {
	if p.client.Gone() {
		return netconn.ErrWithdrawn
	}
	p.submit(p.groups, p.client)
	if p.withdrawn {
		return netconn.ErrWithdrawn
	}
	return nil
}

// OnHangUp withdraws the submitted batch, if that is still possible.
func (p *pushBatch) OnHangUp() {
	p.wait.OnHangUp()
	pushes := make([]groupcommit.Started, len(p.groups))
	for i, g := range p.groups {
		pushes[i] = groupcommit.Started{Partition: g.partition.ID, Out: g.out}
	}
	p.withdrawn = p.b.committer.Withdraw(pushes, netconn.ErrWithdrawn)
}

// submit hands groups to the committer and waits for their results. client is nil unless they are the whole batch.
func (p *pushBatch) submit(groups []*pushGroup, client *netconn.HangUp) {
	defer p.b.overload.beginWait(&p.wait, p.caller.Tenant, groups)()
	defer p.b.announceBursts(p.caller.Tenant, groups)()
	p.pending.Add(len(groups))
	for _, g := range groups {
		if g.retry == nil {
			g.out = slices.Grow(g.out, len(g.frames))[:len(g.frames)]
			p.start(g, g.frames, g.out, p.done)
			continue
		}
		frames, out := make([]segment.Frame, len(g.retry)), make([]groupcommit.Result, len(g.retry))
		for i, at := range g.retry {
			frames[i] = g.frames[at]
		}
		p.start(g, frames, out, func() {
			for i, at := range g.retry {
				g.out[at] = out[i]
			}
			p.done()
		})
	}
	if client != nil {
		client.Notify(p)
		defer client.Notify(nil)
	}
	p.pending.Wait()
}

// start is startPush for frames of a group that are not stored yet.
func (p *pushBatch) start(g *pushGroup, frames []segment.Frame, out []groupcommit.Result, done func()) {
	p.b.startPush(p.span, &g.partition, 0, g.producer, frames, out, done)
}

// startPush encrypts frames if their partition requires it, and hands them to the committer. If they may be stored already,
// lookback is how far back to search for them; otherwise it is 0. producer is nil except for an idempotent Kafka batch.
func (b *Broker) startPush(span tracing.Span, to *store.Partition, lookback time.Duration, producer *kafkawire.Producer,
	frames []segment.Frame, out []groupcommit.Result, done func(),
) {
	stored, err := b.payloads.Seal(to, frames)
	if err != nil {
		e := wire.AsError(err)
		for i := range out {
			out[i] = groupcommit.Result{Err: e}
		}
		done()
		return
	}
	if producer != nil {
		b.committer.StartKafka(span, *to, producer, stored, out, done)
		return
	}
	b.committer.StartFor(span, *to, lookback, stored, out, done)
}

// missing returns the groups with frames whose partition was deleted or became encrypted after the lookup. It marks those
// frames for a retry, and evicts their queues from the cache.
func (p *pushBatch) missing() (again []*pushGroup) {
	for _, g := range p.groups {
		g.retry = nil
		for i := range g.out {
			if g.out[i].Missing {
				g.retry = append(g.retry, i)
			}
		}
		if g.retry != nil {
			p.b.names.Forget(p.caller.Tenant, g.pair.Queue)
			again = append(again, g)
		}
	}
	return again
}

// record adds the stored messages to the history. Consecutive groups of one queue count as one request.
func (p *pushBatch) record() {
	for i, g := range p.groups {
		var a store.Activity
		for j := range g.out {
			if v := &g.out[j]; v.Err == nil && !v.Missing && !v.Duplicate {
				a.PushMessages++
			}
		}
		if i == 0 || p.groups[i-1].pair.Queue != g.pair.Queue {
			a.PushRequests = 1
		}
		p.b.history.Add(p.caller.Tenant, g.pair.Queue, a)
	}
}

func (g *pushGroup) fail(e *wire.Error) {
	for _, i := range g.retry {
		g.out[i] = groupcommit.Result{Err: e}
	}
}

// results builds the response's items. It returns an error instead if no item was stored, buffered or a duplicate.
func (p *pushBatch) results() ([]wire.PushResult, *wire.Error) {
	var refusal *wire.Error
	stored := len(p.items) == 0
	for i, at := range p.items {
		g := at.group
		v := &g.out[at.frame]
		r := wire.PushResult{Index: i, TransactionID: g.frames[at.frame].TransactionID, Queue: g.pair.Queue}
		switch {
		case g.buffered != nil && g.buffered[at.frame]:
			stored = true
			r.Status, r.Offset, r.MessageID = wire.Buffered, -1, uuid.Nil // both are assigned by the database
		case v.Err != nil || v.Missing:
			e := errQueueChanging
			if v.Err != nil {
				e = wire.AsError(v.Err)
			}
			if refusal == nil || e.Outcome == wire.OutcomeUnknown {
				refusal = e
			}
			r.Status, r.Offset, r.Error, r.Outcome = wire.Failed, -1, e.Text(), cmp.Or(e.Outcome, wire.OutcomeNone)
			r.MessageID, r.Code = uuid.Nil, e.Code
		default:
			stored = true
			r.Status, r.Offset = wire.Queued, v.Offset
			if v.Duplicate || at.follower {
				r.Status, p.repeatsCancelled = wire.Duplicate, p.repeatsCancelled || v.Cancelled
			}
			r.MessageID = segment.MessageID(v.CreatedAt, v.Offset, g.partition.ID)
		}
		p.response = append(p.response, r)
	}
	if stored {
		return p.response, nil
	}
	return nil, refusal
}

// storedCount is how many items were or may have been stored. Gateways charge those to the monthly allowance.
func storedCount(results []wire.PushResult) (n int) {
	for i := range results {
		if r := &results[i]; r.Status != wire.Duplicate && (r.Status != wire.Failed || r.Outcome == wire.OutcomeUnknown) {
			n++
		}
	}
	return n
}
