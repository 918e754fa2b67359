package client

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/queengate/queengate/wire"
)

// resource is something that calls overwrite, such as a job id or a KV key.
type resource struct{ kind, scope, partition, name string }

func jobResource(queue, partition, id string) resource {
	return resource{"job", queue, cmp.Or(partition, wire.DefaultPartition), id}
}

// resourceOf returns a list of one resource. scope is its queue or namespace, if it has one.
func resourceOf(kind, scope, name string) []resource {
	return []resource{{kind: kind, scope: scope, name: name}}
}

const (
	// maxSharedWriteBytes limits the pushes that take one turn.
	maxSharedWriteBytes = 1 << 20
	// slowWriteWait is the wait after which a client warns, at most once per slowWriteWarningInterval.
	slowWriteWait            = time.Second
	slowWriteWarningInterval = time.Minute
)

// writeOrder runs the calls that write a resource in order of arrival. Otherwise a slow or retried request could
// overwrite a newer one. A call joins all its queues at once, so calls cannot deadlock.
type writeOrder struct {
	warned cooldown

	mu       sync.Mutex                  // guards all below, and the calls' token, lacksToken, behind and shared
	queues   map[resource][]*orderedCall // in each, the calls that have started come first
	accepted map[string]extent           // by kind of resource, the largest overwrite that the server has accepted
}

type orderedCall struct {
	writes []resource
	kind   string // if set, the call has one resource, and may take a turn with the calls of this kind next to it
	size   int    // what it adds to a shared request, in bytes
	write  any

	// With a token function, a call takes a turn only with those that got the same token.
	caller     context.Context
	token      string
	lacksToken bool

	behind int           // in how many queues it waits
	ready  chan struct{} // closed when behind reaches 0; nil if the call need not wait
	shared *sharedTurn   // nil unless its write is sent with others
}

func (o *writeOrder) join(k *orderedCall) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queues == nil {
		o.queues, o.accepted = map[resource][]*orderedCall{}, map[string]extent{}
	}
	alone := []*orderedCall{k} // its queues can share this, because append copies a full slice
	for _, r := range k.writes {
		switch queue := o.queues[r]; {
		case len(queue) == 0:
			o.queues[r] = alone
		case queue[len(queue)-1] != k:
			o.queues[r] = append(queue, k)
			k.behind++
		}
	}
	if k.behind > 0 {
		k.ready = make(chan struct{})
	}
}

func (o *writeOrder) leave(k *orderedCall) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.remove(k)
}

// blockUntil keeps the waiting calls of these resources from starting until done is closed. A running call uses it before it
// leaves, if its write is in a request that goes on for other callers.
func (o *writeOrder) blockUntil(done <-chan struct{}, writes []resource) {
	if len(writes) == 0 {
		return
	}
	k := &orderedCall{writes: writes}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range writes {
		o.queues[r] = slices.Insert(o.queues[r], 0, k)
	}
	go func() {
		<-done
		o.leave(k)
	}()
}

// withdraw is leave for a call that gives up waiting. It fails if a shared turn has taken the call's write.
func (o *writeOrder) withdraw(k *orderedCall) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if k.shared == nil {
		o.remove(k)
	}
	return k.shared == nil
}

func (o *writeOrder) remove(k *orderedCall) {
	for _, r := range k.writes {
		queue := o.queues[r]
		switch at := slices.Index(queue, k); {
		case at < 0: // writes has the resource twice
		case len(queue) == 1:
			delete(o.queues, r)
		case at > 0:
			o.queues[r] = slices.Delete(queue, at, at+1)
		default:
			o.queues[r] = queue[1:]
			queue[1].advance()
		}
	}
}

func (k *orderedCall) advance() {
	if k.behind > 0 {
		if k.behind--; k.behind == 0 {
			close(k.ready)
		}
	}
}

func (k *orderedCall) mayShareWith(next *orderedCall) bool {
	return k.kind != "" && next.kind == k.kind && !k.lacksToken && !next.lacksToken && next.token == k.token
}

// setToken lets a waiting call share its turn, unless the token function has failed.
func (o *writeOrder) setToken(k *orderedCall, held *heldToken) {
	o.mu.Lock()
	defer o.mu.Unlock()
	k.token, k.lacksToken = held.token, held.err != nil
}

// startFollowers lets the next waiting calls start, as far as they have the kind of the running call k. It returns them. The
// caller must hold mu.
func (o *writeOrder) startFollowers(k *orderedCall, shared *sharedTurn) (started []*orderedCall) {
	queue, size := o.queues[k.writes[0]], k.size
	for _, next := range queue[sort.Search(len(queue), func(i int) bool { return queue[i].behind > 0 }):] {
		if size += next.size; !k.mayShareWith(next) || size > maxSharedWriteBytes {
			break
		}
		next.shared = shared
		next.advance()
		started = append(started, next)
	}
	return started
}

// blocker returns a resource for which k waits.
func (o *writeOrder) blocker(k *orderedCall) (_ resource, waits bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range k.writes {
		if k.behind > 0 && slices.Index(o.queues[r], k) > 0 {
			return r, true
		}
	}
	return resource{}, false
}

// awaitEarlierWrites waits until the client's earlier calls that write any of these resources have ended. Later ones wait for done.
func (c *Client) awaitEarlierWrites(ctx context.Context, writes []resource) (done func(), _ *Error) {
	if len(writes) == 0 {
		return func() {}, nil
	}
	k := &orderedCall{writes: writes}
	return func() { c.writes.leave(k) }, c.awaitTurn(ctx, k)
}

// awaitTurn queues k and waits until it may start. Unless that fails, the caller must make it leave.
// In an outage, the wait lasts about as long as the call's own attempts would have.
func (c *Client) awaitTurn(ctx context.Context, k *orderedCall) *Error {
	if c.writes.join(k); k.ready == nil {
		return nil
	}
	if k.lacksToken && k.kind != "" {
		c.writes.setToken(k, c.tokens.hold(ctx, c.timeout))
	}
	timeout := c.timeout + cmp.Or(max(c.retry.Duration, 0), defaultDuration)
	if c.lease.length > 0 || timeout < 0 { // a handler's commit outlasts outages, and the sum may overflow
		timeout = maxSlotWait
	}
	ctx, stop := c.generalSlots.whileResponding(ctx, timeout)
	defer stop()
	warning := time.AfterFunc(slowWriteWait, func() {
		if r, waits := c.writes.blocker(k); waits && c.writes.warned.tryStart(slowWriteWarningInterval) {
			c.log().WarnContext(ctx, "queengate: a call has waited over a second for earlier writes to the same id or key; "+
				"the server is slow, or these calls cannot share a request", "kind", r.kind, "scope", r.scope, "name", r.name)
		}
	})
	defer warning.Stop()
	select {
	case <-k.ready:
	case <-ctx.Done():
	}
	if ctx.Err() != nil && c.writes.withdraw(k) {
		return &Error{Outcome: wire.OutcomeNone, cause: context.Cause(ctx)}
	}
	return nil
}
