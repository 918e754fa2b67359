package broker

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/wire"
)

// statementLog records the statements on the path of a message, and those that reload cached state.
type statementLog struct {
	*store.Store
	counter
	pushes sync.RWMutex // lock it to delay pushes
}

func (s *statementLog) record(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sql = append(s.sql, name)
}

func (s *statementLog) PushBundle(ctx context.Context, segs []store.Segment) ([]store.PushVerdict, error) {
	s.pushes.RLock()
	defer s.pushes.RUnlock()
	s.record("push")
	if slices.ContainsFunc(segs, func(s store.Segment) bool { return len(s.Claims) > 0 }) {
		s.record("lease")
	}
	return s.Store.PushBundle(ctx, segs)
}

func (s *statementLog) ClaimBundle(ctx context.Context, claims []store.Claim) ([][]store.Claimed, error) {
	for range claims {
		s.record("claim")
	}
	return s.Store.ClaimBundle(ctx, claims)
}

func (s *statementLog) AckBundle(ctx context.Context, groups []store.AckGroup) ([]store.AckVerdict, error) {
	s.record("ack")
	return s.Store.AckBundle(ctx, groups)
}

func (s *statementLog) Provision(ctx context.Context, tenant uuid.UUID, pairs []store.Pair, caps store.Caps) ([]store.Partition, error) {
	s.record("partition lookup")
	return s.Store.Provision(ctx, tenant, pairs, caps)
}

func (s *statementLog) LookupQueue(ctx context.Context, tenant uuid.UUID, queue string) (*store.Queue, error) {
	s.record("queue lookup")
	return s.Store.LookupQueue(ctx, tenant, queue)
}

func (s *statementLog) ScopeQueues(ctx context.Context, scopes []store.Scope) ([][]store.Member, error) {
	for _, scope := range scopes {
		s.record("scope of " + scope.Tenant.String())
	}
	return s.Store.ScopeQueues(ctx, scopes)
}

// sharedCell is a broker with several tenants, whose change feed is read only by poll.
type sharedCell struct {
	*world
	db   *statementLog
	mint *mint
}

func newSharedCell(t *testing.T) *sharedCell {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("polls are detached only on Linux")
	}
	pool := pgtest.Reused(t)
	c := &sharedCell{db: &statementLog{Store: store.New(pool)}, mint: newMint(t)}
	c.world = serveWith(t, pool, Deps{Store: c.db, Mesh: noPeers{}}, c.mint.tenancy)
	return c
}

func (c *sharedCell) as(tenant uuid.UUID) []string { return c.mint.headers(tenant, wire.AccessAdmin) }

// poll returns after the broker has applied all earlier changes. The feed runs one round at a time, so the first has ended
// when the second begins.
func (c *sharedCell) poll() {
	for range 2 {
		marker, version := uuid.New(), c.b.names.Version()
		c.alter(fmt.Sprintf("SELECT queen.bump_config('%s')", marker))
		c.b.feed.RequestPoll()
		testkit.Eventually(c.t, testkit.Patience, "a poll of the feed", func() bool { return c.b.names.ChangedSince(marker, version) })
	}
}

const pushToQ = `{"items":[{"queue":"q","payload":1}]}`

// consume waits for a message of the queue "q" and acknowledges it.
func (c *sharedCell) consume(tenant uuid.UUID) {
	api := c.api(c.as(tenant)...)
	api.Ack(c.t, "completed", wire.QueueModeGroup, api.Pop(c.t, "q?wait=true&timeout=90000&batch=10&partitions=4").Messages...)
}

// deliver parks a consumer for each tenant, calls push, and returns the statements up to the last ack.
func (c *sharedCell) deliver(push func(), tenants ...uuid.UUID) []string {
	c.db.take()
	var consumers sync.WaitGroup
	for _, tenant := range tenants {
		consumers.Go(func() { c.consume(tenant) })
	}
	testkit.Eventually(c.t, testkit.Patience, "parked polls", func() bool { return c.b.park.Waiting() == len(tenants) })
	push()
	consumers.Wait()
	return c.db.take()
}

func TestANeighboursChangeAddsNoStatementToAMessage(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := newSharedCell(t)
	other := serve(t, c.pool, c.mint.tenancy)
	c.push(pushToQ, c.as(DefaultTenant)...) // an idle broker does not poll
	for _, tenant := range []uuid.UUID{tenantA, tenantB} {
		other.push(pushToQ, c.as(tenant)...)
		c.poll()
		c.push(pushToQ, c.as(tenant)...)
		c.consume(tenant)
	}
	other.push(`{"items":[{"queue":"q","partition":"new","payload":1},{"queue":"new","payload":1}]}`, c.as(tenantB)...)
	other.do("POST", "/api/v1/configure", `{"queue":"q","options":{"leaseTime":77}}`, c.as(tenantB)...).want(t, 200)
	other.do("DELETE", "/api/v1/resources/queues/new", "", c.as(tenantB)...).want(t, 200)
	c.poll()
	// Entries outlive a change for a moment. Those of tenant A are older than this one.
	testkit.Eventually(t, testkit.Patience, "the neighbour's new options", func() bool {
		q, err := c.b.queue(tenantB, "q")
		return err == nil && q.Options.LeaseTime == 77
	})
	got := c.deliver(func() { c.push(pushToQ, c.as(tenantA)...) }, tenantA)
	if want := []string{"push", "lease", "ack"}; !slices.Equal(got, want) {
		t.Errorf("statements %q, want %q", got, want)
	}
}

func TestConcurrentTenantsAreLeasedInThePushsCommit(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	c := newSharedCell(t)
	tenants := make([]uuid.UUID, 20)
	for i := range tenants {
		tenants[i] = uuid.New()
		c.push(pushToQ, c.as(tenants[i])...)
		c.consume(tenants[i])
	}
	count := map[string]int{}
	for _, name := range c.deliver(func() {
		var producers sync.WaitGroup
		defer producers.Wait()
		c.db.pushes.Lock()
		defer c.db.pushes.Unlock()
		for _, tenant := range tenants {
			producers.Go(func() { c.push(pushToQ, c.as(tenant)...) })
		}
		testkit.Eventually(t, testkit.Patience, "queued pushes", func() bool { return c.b.committer.Stats().Pending == len(tenants) })
	}, tenants...) {
		count[name]++
	}
	if count["claim"] > 0 || count["push"] > len(tenants)/2 {
		t.Errorf("%d messages took %v, want shared pushes and no separate claim", len(tenants), count)
	}
}

func TestANewQueueReloadsOnlyItsTenantsScopes(t *testing.T) {
	t.Parallel()
	c := newSharedCell(t)
	const pop = "/api/v1/pop?namespace=shop"
	for _, tenant := range []uuid.UUID{tenantA, tenantB} {
		c.do("GET", pop, "", c.as(tenant)...).want(t, 204)
	}
	c.poll()
	c.push(`{"items":[{"queue":"shop.orders","payload":1}]}`, c.as(tenantB)...)
	c.db.take()
	c.poll()
	if got, want := c.db.take(), []string{"scope of " + tenantB.String()}; !slices.Equal(got, want) {
		t.Errorf("statements %q, want %q", got, want)
	}
	c.do("GET", pop+"&wait=true&timeout=90000", "", c.as(tenantB)...).want(t, 200)
}

func TestAMoveClearsOnlyItsTenantsCaches(t *testing.T) {
	t.Parallel()
	c := newSharedCell(t)
	leases := map[uuid.UUID]string{}
	for _, tenant := range []uuid.UUID{tenantA, tenantB} {
		c.push(pushToQ, c.as(tenant)...)
		leases[tenant] = c.pop("q", c.as(tenant)...).Messages[0].LeaseID
	}
	c.poll()
	version := c.b.names.Version()
	c.alter(fmt.Sprintf("INSERT INTO queen.fences (tenant, attempt, state) VALUES ('%s', 0, 'active')", tenantB))
	for _, state := range []string{"paused", "active"} {
		c.alter(fmt.Sprintf("SELECT queen.set_fence('%s', 1, '%s')", tenantB, state))
		c.poll()
		testkit.Eventually(t, testkit.Patience, state, func() bool { return c.b.fences.Closed(tenantB) == (state == "paused") })
	}
	for tenant, lease := range leases {
		_, cached := c.b.leases.Get(lease, tenant)
		if moved, expired := tenant == tenantB, c.b.names.ChangedSince(tenant, version); expired != moved || (cached == nil) != moved {
			t.Errorf("moved: %t, names expired: %t, cached lease: %v", moved, expired, cached)
		}
	}
}

func TestMeshAnnouncesNewOptions(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	a, b := pair(t)
	b.one("q", "first")
	for _, seconds := range []int{77, 78} {
		a.configure(fmt.Sprintf(`{"queue":"q","options":{"leaseTime":%d}}`, seconds))
		testkit.Eventually(t, testkit.Patience, "the new options", func() bool {
			q, err := b.b.queue(DefaultTenant, "q")
			return err == nil && q.Options.LeaseTime == seconds
		})
	}
}
