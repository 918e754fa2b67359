package client

import (
	"cmp"
	"context"
	"slices"
	"sync"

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

// writeOrder runs the calls that write a resource one at a time, in order of arrival. Otherwise a slow or retried request could
// overwrite a newer one. A call joins all its queues at once, so calls cannot deadlock.
type writeOrder struct {
	mu     sync.Mutex
	queues map[resource][]*orderedCall // the first call of each may run
}

type orderedCall struct {
	behind int           // in how many queues it is not the first
	ready  chan struct{} // closed when behind reaches 0; nil if the call need not wait
}

func (o *writeOrder) join(writes []resource) *orderedCall {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queues == nil {
		o.queues = map[resource][]*orderedCall{}
	}
	k := new(orderedCall)
	for _, r := range writes {
		queue := o.queues[r]
		if len(queue) > 0 {
			if queue[len(queue)-1] == k {
				continue
			}
			k.behind++
		}
		o.queues[r] = append(queue, k)
	}
	if k.behind > 0 {
		k.ready = make(chan struct{})
	}
	return k
}

func (o *writeOrder) leave(k *orderedCall, writes []resource) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, r := range writes {
		queue := o.queues[r]
		switch at := slices.Index(queue, k); {
		case at < 0: // writes has the resource twice
		case len(queue) == 1:
			delete(o.queues, r)
		case at > 0:
			o.queues[r] = slices.Delete(queue, at, at+1)
		default:
			o.queues[r] = queue[1:]
			if queue[1].behind--; queue[1].behind == 0 {
				close(queue[1].ready)
			}
		}
	}
}

// awaitEarlierWrites waits until the client's earlier calls that write any of these resources have ended. Later ones wait for done.
// In an outage, the wait lasts about as long as the call's own attempts would have.
func (c *Client) awaitEarlierWrites(ctx context.Context, writes []resource) (done func(), _ *Error) {
	if len(writes) == 0 {
		return func() {}, nil
	}
	k := c.writes.join(writes)
	done = func() { c.writes.leave(k, writes) }
	if k.ready == nil {
		return done, nil
	}
	timeout := c.timeout + cmp.Or(max(c.retry.Duration, 0), defaultDuration)
	if c.lease.length > 0 || timeout < 0 { // a handler's commit outlasts outages, and the sum may overflow
		timeout = maxSlotWait
	}
	ctx, stop := c.generalSlots.whileResponding(ctx, timeout)
	defer stop()
	select {
	case <-k.ready:
		return done, nil
	case <-ctx.Done():
		done()
		return nil, &Error{Outcome: wire.OutcomeNone, cause: context.Cause(ctx)}
	}
}
