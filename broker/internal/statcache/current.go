package statcache

import (
	"time"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

// One group's depth must include every earlier write, and a list of queues every queue. If the kept response does not, the request
// waits for a new one. Equal requests share it, and pauses between computations bound the cost of polling.
const (
	// pauseFactor times its computing time passes before a response is computed again, up to a maximum.
	pauseFactor  = 9
	maxListPause = 3 * time.Second
	// maxDepthPause is short, because KEDA gives up after three seconds.
	maxDepthPause = 500 * time.Millisecond
	// maxCurrentWait limits the wait for equal requests. It is less than a gateway waits for a response.
	maxCurrentWait = 20 * time.Second
)

func listsQueues(x *httpapi.Exchange) bool {
	return x.Route.Op == wire.OpListQueues || x.Route.Op == wire.OpStatusQueues
}

// queueSetVersion returns the version of the tenant's queues for a route that lists them, and "" for others. Any broker can create
// a queue, so only the database knows it.
func (c *Cache) queueSetVersion(x *httpapi.Exchange) (string, error) {
	if !listsQueues(x) {
		return "", nil
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	return c.db.QueueSetVersion(ctx, x.Caller.Tenant)
}

// accepts reports whether a kept response has everything that the request must see.
func (r request) accepts(e *entry) bool {
	if !e.at.Before(r.Begin) {
		return true
	}
	if listsQueues(r.Exchange) {
		return r.queues != "" && r.queues == e.queues
	}
	return !e.current
}

// kept returns the entry for a request, or nil.
func (c *Cache) kept(r request) *entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tenants[r.Caller.Tenant][r.uri]
}

// serveCurrent sends the next response that the request accepts, and computes it unless an equal request does. It waits without a turn.
func (c *Cache) serveCurrent(r request, computing chan struct{}) error {
	select {
	case computing <- struct{}{}:
		defer func() { <-computing }()
	case <-time.After(maxCurrentWait):
		return httpapi.NoTurn()
	}
	old := c.kept(r)
	if old != nil && r.accepts(old) {
		reply(r.Exchange, old)
		return nil
	}
	if old != nil {
		pause := min(old.took*pauseFactor, maxListPause)
		if old.current {
			pause = min(pause, maxDepthPause)
		}
		time.Sleep(time.Until(old.at.Add(old.took + pause)))
	}
	if err := r.TakeTurn(); err != nil {
		return err
	}
	defer r.EndTurn()
	return c.renew(r, old)
}
