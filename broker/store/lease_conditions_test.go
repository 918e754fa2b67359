package store

import (
	"errors"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// leaseConditions is the table "When a partition may be leased" in docs/design/delivery.md. Each row sets up a partition with
// one message, and says which paths may lease that message.
var leaseConditions = []struct {
	name          string
	setUp         func(*leaseCase)
	general, fast bool // claim_bundle, claim_spans and Pending; claim_ready, lease_pushed and lease_pushed_jobs
}{
	{"free", func(*leaseCase) {}, true, true},
	{"another group is paused", func(c *leaseCase) { c.pause("other") }, true, true},
	{"paused", func(c *leaseCase) { c.pause(wire.QueueModeGroup) }, false, false},
	{"leased", func(c *leaseCase) { c.deliver() }, false, false},
	{"lease expired", func(c *leaseCase) { c.deliver(); c.passTime() }, true, false},
	{"suspect", func(c *leaseCase) { c.expireTimes(2) }, true, false},
	{"suspect waiting for its turn", func(c *leaseCase) { c.expireTimes(2); c.runAnotherSuspect() }, false, false},
	{"waiting for a retry", func(c *leaseCase) { c.postpone(false) }, false, false},
	{"waiting without a counted delivery", func(c *leaseCase) { c.postpone(true) }, false, false},
	{"retry due", func(c *leaseCase) { c.postpone(false); c.passTime() }, true, false},
	{"delayed", func(c *leaseCase) { c.delayQueue() }, false, false},
	{"delay over", func(c *leaseCase) { c.delayQueue(); c.passTime() }, true, false},
	{"finished", func(c *leaseCase) { c.ack(c.group(c.lane, c.deliver(), known(0, wire.AckCompleted))) }, false, false},
}

// unorderedLeaseConditions has the cases that only an unordered queue can be in.
var unorderedLeaseConditions = []struct {
	name            string
	startsUnordered bool
	setUp           func(*leaseCase)
	want            leasePaths
}{
	{"unordered/new message behind a lease", true, func(c *leaseCase) { c.deliver(); c.push(c.lane, 1) }, leasePaths{spans: true, pushedJob: true}},
	{"unordered/new message behind a retry", true, func(c *leaseCase) { c.postpone(false); c.push(c.lane, 1) }, leasePaths{spans: true, pushedJob: true}},
	{"unordered/new message behind another", true, func(c *leaseCase) { c.push(c.lane, 1) }, leasePaths{spans: true}},
	{"unordered/new message behind a due retry", true, func(c *leaseCase) { c.postpone(false); c.passTime(); c.push(c.lane, 1) }, leasePaths{spans: true}},
	{"unordered/new message behind an expired lease", true, func(c *leaseCase) { c.expireTimes(1); c.push(c.lane, 1) }, leasePaths{spans: true}},
	{"unordered/new message behind a cancelled one", true, func(c *leaseCase) { c.cancel(0, "waiting"); c.push(c.lane, 1) }, leasePaths{spans: true, pushedJob: true}},
	{"unordered/on hold", true, func(c *leaseCase) { c.setCursor("retry_at = now() + interval '1 h'") }, leasePaths{}},
	{"unordered/too many unfinished", true, func(c *leaseCase) { c.deliver(); c.push(c.lane, 1); c.setCursor("unfinished = 10000") }, leasePaths{}},
	{"unordered/below its rate limit", true, func(c *leaseCase) { c.set("rate_limit = '1/h'") }, leasePaths{spans: true}},
	{"unordered/at its rate limit", true, func(c *leaseCase) { c.set("rate_limit = '1/h'"); c.deliver(); c.push(c.lane, 1) }, leasePaths{}},
	{"unordered/window over", true, func(c *leaseCase) { c.set("window_buffer = 60"); c.passTime() }, leasePaths{spans: true}},
	{"unordered/below maxLeases", true, func(c *leaseCase) { c.set("max_leases = 1") }, leasePaths{spans: true, pushedJob: true}},
	{"unordered/new message behind a suspect", true, func(c *leaseCase) { c.expireTimes(2); c.runAnotherSuspect(); c.push(c.lane, 1) }, leasePaths{spans: true}},
	{"unordered/at maxLeases", true, func(c *leaseCase) { c.set("max_leases = 1"); c.deliver(); c.push(c.lane, 1) }, leasePaths{}},
	{"unordered/retry due after the delay was raised", true, func(c *leaseCase) { c.postpone(false); c.makeDue("true"); c.delayQueue() }, leasePaths{spans: true}},
	{"switched/new message behind a retry", false, func(c *leaseCase) { c.postpone(false); c.push(c.lane, 1); c.set("unordered = true") }, leasePaths{spans: true}},
	{"switched/free", false, func(c *leaseCase) { c.set("unordered = true") }, leasePaths{bundle: true, fast: true, spans: true}},
	{"switched/leased", false, func(c *leaseCase) { c.deliver(); c.push(c.lane, 1); c.set("unordered = true") }, leasePaths{}},
}

func TestAllPathsAgreeOnWhenAPartitionMayBeLeased(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	conn := w.connect()
	for kind, unordered := range map[string]bool{"ordered": false, "unordered": true} {
		for _, row := range leaseConditions {
			t.Run(kind+"/"+row.name, func(t *testing.T) {
				c := newLeaseCase(t, *w, conn, unordered)
				row.setUp(c)
				c.check(leasePaths{bundle: row.general && !unordered, fast: row.fast && !unordered, spans: row.general && unordered, pushedJob: row.fast && unordered})
			})
		}
	}
	for _, row := range unorderedLeaseConditions {
		t.Run(row.name, func(t *testing.T) {
			c := newLeaseCase(t, *w, conn, row.startsUnordered)
			row.setUp(c)
			c.check(row.want)
		})
	}
}

// leasePaths says which routines grant a lease. fast stands for claim_ready and lease_pushed.
type leasePaths struct{ bundle, fast, spans, pushedJob bool }

// check runs every path, also those for the other kind of queue, as a broker with stale options would.
func (c *leaseCase) check(want leasePaths) {
	const group = wire.QueueModeGroup
	ready := want.bundle || want.spans || c.waitsForTurn
	for path, result := range map[string]struct{ got, want bool }{
		"claim_bundle":          {c.leases(false, c.viaClaimBundle), want.bundle},
		"claim_ready":           {c.leases(false, c.viaClaimReady), want.fast},
		"lease_pushed":          {c.leases(false, c.viaLeasePushed), want.fast},
		"lease_pushed_jobs":     {c.leases(true, c.viaLeasePushed), want.pushedJob},
		"claim_spans":           {c.leases(true, c.viaClaimSpans), want.spans},
		"claim_spans, in a run": {c.leases(true, c.viaRun), want.spans},
		"EachPending":           {c.readyNow(allPending(c.ctx, c.store, c.queueRef(), group, c.delay)), ready},
		"EachPendingIn":         {c.readyNow(allPendingIn(c.ctx, c.store, c.queueRef(), group)), ready},
		"PendingOf":             {c.readyNow(c.store.PendingOf(c.ctx, []int64{c.lane.id}, []string{group}, []time.Duration{c.delay})), ready},
	} {
		if result.got != result.want {
			c.t.Errorf("%s offers a message: %v, want %v", path, result.got, result.want)
		}
	}
}

// leaseCase is a queue with one partition, one message and a cursor before it.
type leaseCase struct {
	*jobs
	conn      *pgx.Conn
	unordered bool
	delay     time.Duration

	waitsForTurn bool // only a claim finds that out, so Pending reports the partition as ready
}

func newLeaseCase(t *testing.T, w world, conn *pgx.Conn, unordered bool) *leaseCase {
	w.t = t
	c := &leaseCase{jobs: w.newJobs(""), conn: conn, unordered: unordered}
	if !unordered {
		c.set("unordered = false, max_batch = 0")
	}
	c.pop(c.request(unordered)) // creates the cursor
	c.push(c.lane, 1)
	return c
}

func (c *leaseCase) request(unordered bool) Claim {
	return Claim{
		Candidates: []int64{c.lane.id}, Group: wire.QueueModeGroup, Worker: uuid.New(), Lease: time.Hour, Budget: 1,
		Ready: true, Delay: c.delay, Unordered: unordered,
	}
}

func (c *leaseCase) pause(group string) {
	c.readsAll(group, c.lane)
	c.exec("SELECT queen.set_group_paused($1, $2, $3, true)", c.tenant, group, c.queue)
}

func (c *leaseCase) setCursor(assignments string) {
	c.exec("UPDATE queen.log_consumers SET "+assignments+" WHERE partition_id = $1", c.lane.id)
}

func (c *leaseCase) deliver() (lease string) {
	claim := c.request(c.unordered)
	if got := c.pop(claim)[0]; got.Status != ClaimTook {
		c.t.Fatalf("first delivery: %+v", got)
	}
	return claim.Worker.String()
}

func (c *leaseCase) expireTimes(n int) {
	for range n {
		c.deliver()
		c.passTime()
	}
}

// runAnotherSuspect leases a message with three expiries in another partition.
func (c *leaseCase) runAnotherSuspect() {
	other := &leaseCase{jobs: &jobs{c.world, c.world.lane("other")}, unordered: c.unordered}
	other.push(other.lane, 1)
	other.expireTimes(3)
	other.deliver()
	c.waitsForTurn = true
}

func (c *leaseCase) postpone(undelivered bool) {
	item := known(0, wire.AckRetry)
	item.Delay, item.DelayGiven = time.Hour, true
	g := c.group(c.lane, c.deliver(), item)
	g.Undelivered = undelivered
	if got := c.ack(g)[0]; !got.LeaseReleased {
		c.t.Fatalf("retry: %+v", got)
	}
}

func (c *leaseCase) delayQueue() {
	c.delay = time.Hour
	c.set("delayed_processing = 3600")
}

// passTime ends the partition's leases, waits and delays.
func (c *leaseCase) passTime() {
	c.makeDue("true")
	c.exec(`WITH aged AS (UPDATE queen.log_segments SET created_at = created_at - interval '2 h' WHERE partition_id = $1)
UPDATE queen.log_consumers SET lease_expires_at = lease_expires_at - interval '2 h', retry_at = retry_at - interval '2 h'
 WHERE partition_id = $1`, c.lane.id)
}

// leases reports whether one path, without its fallbacks, leases the message. It rolls back, so all paths see the same rows.
func (c *leaseCase) leases(unordered bool, path func(*claimBundle) error) bool {
	b := newClaimBundle([]Claim{c.request(unordered)}, pg.IncarnationOf(c.conn))
	tx, err := c.conn.Begin(c.ctx)
	if err == nil {
		err = errors.Join(path(b), tx.Rollback(c.ctx))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return b.results[0][0].Status == ClaimTook
}

func (c *leaseCase) viaClaimBundle(b *claimBundle) error {
	b.next()
	return c.store.claimRound(c.ctx, c.conn, b)
}

func (c *leaseCase) viaClaimReady(b *claimBundle) error { return c.store.claimReady(c.ctx, c.conn, b) }

func (c *leaseCase) viaClaimSpans(b *claimBundle) error { return c.store.claimSpans(c.ctx, c.conn, b) }

// viaRun claims as a worker with several free slots does after an ack.
func (c *leaseCase) viaRun(b *claimBundle) error {
	b.claims[0].Completes = []Completion{{Partition: c.lane.id, Lease: uuid.New()}}
	*b = *newClaimBundle(append(b.claims, c.request(true)), b.incarnation)
	return c.viaClaimSpans(b)
}

// viaLeasePushed makes the message look as if this transaction had pushed it. After a real push of a second message, the routine
// would refuse because of the first, whatever the condition.
func (c *leaseCase) viaLeasePushed(b *claimBundle) error {
	if !b.claims[0].Unordered && b.readyCandidates(0) == 0 { // as in pushAndClaim
		return nil
	}
	if _, err := c.conn.Exec(c.ctx, "UPDATE queen.log_partitions SET last_created_at = now() WHERE id = $1", c.lane.id); err != nil {
		return err
	}
	e := leasePushed([]pushedClaim{{&b.claims[0], &Segment{PartitionID: c.lane.id, Count: 1}, &b.results[0][0]}}, b.incarnation, 0)
	defer e.call.release()
	return runOn(c.ctx, c.conn, e.hot, e.call, e.each)
}

func (c *leaseCase) readyNow(pending []Pending, err error) bool {
	if err != nil {
		c.t.Fatal(err)
	}
	return len(pending) > 0 && pending[0].PartitionID == c.lane.id && pending[0].LeasedUntil.IsZero() && pending[0].VisibleAt.IsZero()
}
