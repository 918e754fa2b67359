package quota

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/queengate/queengate/quota/internal/redispipe"
)

// fleetWorld is gateways over one Redis with a clock of their own: the time of each call is what its caller says.
type fleetWorld struct {
	t      testing.TB
	redis  *redis.Options
	leases bool
	prefix string
	budget time.Duration
	size   int

	// Of the limiters to come: what they know from before, and who is told.
	known       int
	predecessor string
	remember    func(int) error
	peers       Peers // nil: they have none

	recalls recallChannel

	mu     sync.Mutex // guards latest
	latest time.Time
	now    func() time.Time // of what is asked without a time; nil: the latest that was said
}

// testBudget is long enough for a busy machine: only a test of an absence waits for it.
const testBudget = 10 * time.Second

func newFleetWorld(t testing.TB, o *redis.Options, leases bool) *fleetWorld {
	return &fleetWorld{t: t, redis: o, leases: leases, prefix: "test:" + uuid.NewString(), budget: testBudget, latest: start}
}

// limiter makes one more gateway. It does not run: the test beats and tends.
func (w *fleetWorld) limiter(s NameLister, options ...Option) *Limiter {
	w.t.Helper()
	options = append([]Option{
		WithNameLister(s),
		WithPeers(w.peers),
		WithFleet(FleetOptions{
			Redis: w.redis, Leases: w.leases, Prefix: w.prefix, Budget: w.budget, Size: w.size, Known: w.known, Remember: w.remember,
			Predecessor: w.predecessor,
		}),
	}, options...)
	if s == nil {
		options = options[1:]
	}
	g := NewLimiter(slog.New(slog.DiscardHandler), options...)
	g.epoch = start.Add(-time.Hour)
	g.fleet().scriptTime = func(now time.Time) any {
		if w.now != nil {
			now = w.now()
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if now.After(w.latest) {
			w.latest = now
		}
		return (now.UnixNano() + 999) / 1000
	}
	g.fleet().listingTime = func() time.Time {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.latest
	}
	g.fleet().clock = func(context.Context) (time.Time, error) { return g.fleet().listingTime(), nil }
	if w.leases {
		w.connectRecalls(g)
	}
	w.t.Cleanup(func() {
		if err := g.fleet().pipe.Close(); err != nil {
			w.t.Error(err)
		}
	})
	return g
}

// recallChannel delivers recalls when the test says so, or when a request waits for one. The subscriptions of running gateways
// would deliver them at moments that a test cannot repeat.
type recallChannel struct {
	mu           sync.Mutex
	subscription *redis.PubSub
	gateways     []*Limiter
	cutOff       []*Limiter // these receive nothing
}

// connectRecalls gives a gateway long leases, as if it received the heartbeats of all others.
func (w *fleetWorld) connectRecalls(g *Limiter) {
	c, f := &w.recalls, g.fleet()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.subscription == nil {
		client := redis.NewClient(w.redis)
		c.subscription = client.Subscribe(context.Background(), f.prefix+"recalls")
		w.t.Cleanup(func() { _, _ = c.subscription.Close(), client.Close() })
		_, _ = c.subscription.ReceiveTimeout(context.Background(), faultBudget) // some tests start without Redis
	}
	c.gateways = append(c.gateways, g)
	for _, receiver := range c.gateways {
		for _, sender := range c.gateways {
			name, _ := strconv.ParseInt(sender.name, 10, 64)
			receiver.fleet().publishers.Store(name, time.Now().AddDate(1, 0, 0))
		}
	}
	f.terms.Store(longLeases)
	f.recallWait, f.sleep = recallBudgets*defaultBudget, func(time.Duration) { w.deliverRecalls() }
}

// cutOff makes a gateway miss all further recalls.
func (w *fleetWorld) cutOff(g *Limiter) {
	w.recalls.mu.Lock()
	defer w.recalls.mu.Unlock()
	w.recalls.cutOff = append(w.recalls.cutOff, g)
}

// deliverRecalls delivers what has been published, waits until the leases are returned, and counts the recalls.
func (w *fleetWorld) deliverRecalls() (recalls int) {
	c := &w.recalls
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.subscription == nil || c.subscription.Ping(context.Background()) != nil {
		return 0
	}
	for {
		reply, err := c.subscription.ReceiveTimeout(context.Background(), testBudget)
		if _, ended := reply.(*redis.Pong); ended || err != nil {
			return recalls
		}
		message, ok := reply.(*redis.Message)
		if !ok || !strings.Contains(message.Payload, "{") {
			continue
		}
		recalls++
		for _, g := range c.gateways {
			if !slices.Contains(c.cutOff, g) {
				g.fleet().receive(message.Payload)
				awaitCalls(g)
			}
		}
	}
}

// awaitCalls is like heard, but other goroutines may use the gateway meanwhile.
func awaitCalls(g *Limiter) {
	for range 2 { // the end of one call may send another
		for lane := range byte(redispipe.LaneCount) {
			x := &redispipe.Call{Script: redispipe.Month, Keys: []string{g.fleet().prefix + "barrier"}, Done: make(chan struct{})}
			g.fleet().pipe.Send(lane, x)
			g.fleet().pipe.Await(lane, x)
		}
	}
}
