package store

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// Random programs mix the features that tenants mix, and check that:
//   - a message leaves a group only through an ack that covers it, a dead letter, a cancel, a seek, an age limit or DeleteRecords;
//   - a replay reaches only the group that gave its message up;
//   - repeated failures end in a dead letter;
//   - a message that is due is listed by Pending and delivered;
//   - a rate limit is never exceeded, and holds back nothing below it;
//   - a delayed push is stored once, and stays pending until it is cancelled or due;
//   - a push with dedupUntil or replace is a duplicate exactly while a job holds its id;
//   - queen.job_ranges, queen.job_counts and the retention preview agree with the model.
func TestMixedUseLosesNoWork(t *testing.T) {
	t.Parallel()
	rapid.Check(t, mixedProgram(newWorld(t)))
}

func mixedProgram(w *world) func(*rapid.T) {
	return func(rt *rapid.T) {
		m := newMixed(w, rt)
		steps := map[string]func(*rapid.T){"": func(rt *rapid.T) { m.rt = rt; m.checkGroups() }}
		for name, take := range mixedSteps {
			steps[name] = func(rt *rapid.T) {
				m.rt = rt
				take(m, pick(m, "partition", pick(m, "group", m.groups[:2]).progress))
			}
		}
		rt.Repeat(steps)
	}
}

// Each step gets a partition and one of the two groups that pop.
var mixedSteps = map[string]func(*mixed, *mixedProgress){
	"ack":            (*mixed).report,
	"ack again":      (*mixed).report,
	"cancel":         (*mixed).cancelSome,
	"catch up":       (*mixed).catchUp,
	"delay":          (*mixed).toggleDelay,
	"delay a push":   (*mixed).pushDelayed,
	"end a delay":    (*mixed).endDelay,
	"limit rate":     (*mixed).limitRate,
	"renew rate":     (*mixed).ageDeliveries,
	"delete records": (*mixed).deleteRecords,
	"drain":          (*mixed).drain,
	"end waits":      (*mixed).endWaits,
	"expire":         (*mixed).expireLease,
	"fail often":     (*mixed).failOften,
	"kafka":          (*mixed).joinOrCommit,
	"pause":          (*mixed).pauseOrResume,
	"pop":            func(m *mixed, p *mixedProgress) { m.take(p) },
	"pop twice":      func(m *mixed, p *mixedProgress) { m.take(p); m.take(p) },
	"push":           (*mixed).produce,
	"push to a poll": (*mixed).pushToPoll,
	"push unique":    (*mixed).pushUnique,
	"reuse an id":    func(m *mixed, p *mixedProgress) { m.take(p); m.pushUnique(p) },
	"push more":      (*mixed).produce,
	"replay":         (*mixed).replay,
	"retain":         (*mixed).ageAndTrim,
	"retry all":      (*mixed).retryAll,
	"retry one":      (*mixed).retryOne,
	"seek":           (*mixed).seekPartition,
	"switch":         func(m *mixed, _ *mixedProgress) { m.makeUnordered() },
}

// mixed is a run of a program on a topic with two partitions.
type mixed struct {
	*engine
	groups    []*mixedGroup // named, default, Kafka
	retries   mixedRetries
	unordered bool
	delay     time.Duration
}

// Messages age by whole hours, so no limit is ever close.
var mixedRetention = wire.QueueOptions{RetentionEnabled: true, CompletedRetentionSeconds: 30 * 60, RetentionSeconds: 90 * 60}

func pick[T any](m *mixed, what string, from []T) T { return from[m.draw(what, len(from))] }

func (m *mixed) maybe(what string) bool { return rapid.Bool().Draw(m.rt, what) }

func newMixed(w *world, rt *rapid.T) *mixed {
	m := &mixed{engine: &engine{world: worldOn(w.t, w.pool), rt: rt}}
	m.groups = []*mixedGroup{{name: modelBilling}, {name: wire.QueueModeGroup}, {name: "kafka"}}
	m.retries = mixedRetries{m.draw("retry limit", 3), m.maybe("backoff")}
	m.exec(`UPDATE queen.queues SET retry_limit = $2, retry_backoff_ms = CASE WHEN $3 THEN 3600000 ELSE 0 END, dedup_window_seconds = 0,
retention_enabled = true, completed_retention_seconds = $4, retention_seconds = $5 WHERE id = $1`,
		m.id, m.retries.limit, m.retries.backoff, mixedRetention.CompletedRetentionSeconds, mixedRetention.RetentionSeconds)
	for n, l := range m.newTopic(2) {
		partition := &mixedPartition{lane: l, number: int32(n)}
		for _, g := range m.groups {
			g.progress = append(g.progress, &mixedProgress{mixedPartition: partition, group: g})
		}
		m.produce(m.groups[0].progress[n])
	}
	if m.draw("kind", 3) == 2 {
		m.makeUnordered()
	}
	return m
}

func (m *mixed) on(p *mixedProgress) *jobs { return &jobs{m.world, p.lane} }

func (m *mixed) fail(p *mixedProgress, format string, args ...any) {
	m.rt.Helper()
	m.rt.Fatalf("%s (group %s, partition %d from offset %d, unordered %v, delay %v)",
		fmt.Sprintf(format, args...), p.group.name, p.number, p.start, m.unordered, m.delay)
}

func (m *mixed) makeUnordered() {
	m.unordered = true
	m.exec("UPDATE queen.queues SET unordered = true, max_batch = 4 WHERE id = $1", m.id)
}

func (m *mixed) toggleDelay(p *mixedProgress) {
	m.delay = pick(m, "delay", []time.Duration{0, 0, 30 * time.Minute})
	m.on(p).set(fmt.Sprint("delayed_processing = ", m.delay.Seconds()))
}

// produce pushes two segments. Their ids may repeat every three messages.
func (m *mixed) produce(p *mixedProgress) {
	repeat := m.maybe("repeated ids")
	for range 2 {
		ids := make([]string, 3-m.draw("fewer messages", 3))
		end := int64(len(p.messages) + len(ids) - 1)
		for i := range ids {
			n := int64(len(p.messages))
			if repeat {
				n %= 3
			}
			ids[i] = txn(n)
			m.addMessage(p, mixedMessage{id: ids[i], segmentEnd: end})
		}
		s := m.segmentOf(p.lane, ids...)
		s.DedupWindow = 0
		vs, err := m.store.PushBundle(m.ctx, []Segment{s})
		m.must(err)
		m.check("push", vs[0].Status, PushStored)
	}
}

func (m *mixed) addMessage(p *mixedProgress, message mixedMessage) {
	p.messages = append(p.messages, message)
	for _, g := range m.groups {
		each := g.progress[p.number]
		each.jobs = append(each.jobs, mixedJob{done: each.skips(int64(len(each.jobs)))})
	}
}

func (m *mixed) subscribe(g *mixedGroup) {
	if !g.reads {
		m.must(m.enroll(m.tenant, g.name, m.queue, Seed{Mode: wire.SeedAll}))
		g.reads = true
	}
}

// catchUp pops what it can, as a consumer does before its poll parks. Then single messages arrive, and some get a result.
func (m *mixed) catchUp(p *mixedProgress) {
	for l := m.take(p); l != nil; l = m.take(p) {
		if l.ordered {
			m.send(p, l, AckItem{Offset: slices.Max(l.offsets)})
		}
	}
	for range 3 {
		if m.pushToPoll(p); m.maybe("report") {
			m.report(p)
		}
	}
}

// pushToPoll pushes one message with a claim in its commit.
func (m *mixed) pushToPoll(p *mixedProgress) {
	c, at := m.newClaim(p), int64(len(p.messages))
	c.Ready = true
	m.addMessage(p, mixedMessage{id: txn(at), segmentEnd: at})
	s := m.segmentOf(p.lane, txn(at))
	s.DedupWindow, s.Claims = 0, []Claim{c}
	vs, err := m.store.PushBundle(m.ctx, []Segment{s})
	m.must(err)
	m.check("push", vs[0].Status, PushStored)
	if v := vs[0].Claimed[0]; v.Status == ClaimTook {
		if due := p.due(m.unordered, m.delay > 0); v.Through != at || !slices.Equal(due, []int64{at}) {
			m.fail(p, "the push of offset %d leases %d, but offsets %v are due", at, v.Through, due)
		}
		p.leases = slices.DeleteFunc(p.leases, func(l *mixedLease) bool { return l.expired })
		m.addLease(p, c, v)
	}
}

func (m *mixed) newClaim(p *mixedProgress) Claim {
	m.subscribe(p.group)
	return Claim{
		Candidates: []int64{p.id}, Group: p.group.name, Worker: uuid.New(), Lease: time.Hour, Budget: 4 - m.draw("smaller batch", 4),
		Ready: m.maybe("fast path"), Delay: m.delay, Unordered: m.unordered,
	}
}

// take pops, and returns the lease or nil.
func (m *mixed) take(p *mixedProgress) *mixedLease {
	c := m.newClaim(p)
	v := m.pop(c)[0]
	p.leases = slices.DeleteFunc(p.leases, func(l *mixedLease) bool { return l.expired })
	if v.Status != ClaimTook {
		if due := p.due(m.unordered, m.delay > 0); len(due) > 0 {
			m.fail(p, "offsets %v are due, but a pop gets nothing", due)
		}
		return nil
	}
	return m.addLease(p, c, v)
}

// addLease checks and records a delivery. Like a broker, it ends the lease before an id's second occurrence.
func (m *mixed) addLease(p *mixedProgress, c Claim, v Claimed) *mixedLease {
	free := p.free(m.unordered)
	m.countDeliveries(p, int(v.Through-v.After))
	l := &mixedLease{id: c.Worker.String(), ordered: !m.unordered}
	for at := v.After + 1; at <= v.Through; at++ {
		if !slices.Contains(free, at) || l.ordered && free[len(l.offsets)] != at {
			m.fail(p, "offset %d is delivered, but the free offsets are %v", at, free)
		}
		if slices.ContainsFunc(l.offsets, p.sharesID(at)) {
			m.exec("SELECT queen.shorten_lease($1, $2, $3, $4)", p.id, c.Group, c.Worker, at-1)
			break
		}
		l.offsets = append(l.offsets, at)
		p.jobs[at].attempts++
	}
	p.leases = append(p.leases, l)
	return l
}

// sharesID returns a test for whether another message has the id of the one at an offset.
func (p *mixedPartition) sharesID(at int64) func(int64) bool {
	return func(other int64) bool { return other != at && p.messages[other].id == p.messages[at].id }
}

// someLease pops if there is no lease yet. It may return nil.
func (m *mixed) someLease(p *mixedProgress) *mixedLease {
	if len(p.leases) == 0 {
		return m.take(p)
	}
	return pick(m, "lease", p.leases)
}

// report acknowledges some messages of a lease, each with a status and a delay of its own.
func (m *mixed) report(p *mixedProgress) {
	l := m.someLease(p)
	if l == nil {
		return
	}
	var items []AckItem
	for _, at := range l.offsets {
		if m.draw("still running", 3) == 2 {
			continue
		}
		it := AckItem{Offset: at, Status: pick(m, "status", []wire.AckStatus{wire.AckFailed, wire.AckCompleted, wire.AckRetry, wire.AckDLQ})}
		if it.DelayGiven = isSignal(it) && m.maybe("delay given"); it.DelayGiven {
			it.Delay = pick(m, "delay", []time.Duration{time.Hour, time.Hour, 0})
		}
		items = append(items, it)
	}
	if len(items) > 0 {
		m.send(p, l, items...)
	}
}

// failOften is a parallel handler that reports only its first error.
func (m *mixed) failOften(p *mixedProgress) {
	for range m.retries.limit + 1 {
		if l := m.someLease(p); l != nil {
			m.send(p, l, AckItem{Offset: pick(m, "failed", l.offsets), Status: wire.AckFailed, DelayGiven: true})
		}
	}
}

func (m *mixed) drain(p *mixedProgress) {
	for range 2 {
		if l := m.someLease(p); l != nil {
			m.send(p, l, AckItem{Offset: slices.Max(l.offsets)})
		}
	}
}

// send acknowledges in one of the ways in which an ack can reach the database, and checks its results.
func (m *mixed) send(p *mixedProgress, l *mixedLease, items ...AckItem) {
	g := AckGroup{Tenant: m.tenant, Partition: p.uid, Group: p.group.name}
	named := m.maybe("lease id")
	cached := named && m.maybe("known offsets")
	var fences []string
	if named {
		g.Lease, g.Unordered, fences = l.id, cached && !l.ordered && m.maybe("hint"), []string{l.id}
	}
	mustRefuse, mayRefuse, call := named && l.expired, false, ""
	for _, it := range items {
		mayRefuse = mayRefuse || !cached && it.Offset < p.idsFrom
		call += fmt.Sprintf(" %c%d", "crfd"[it.Status], it.Offset)
		for at := range int64(len(p.messages)) {
			if !named && !l.ordered && p.sharesID(it.Offset)(at) {
				mustRefuse, mayRefuse = mustRefuse || p.leased(at), mayRefuse || p.jobs[at].attempts > 0
			}
		}
		it.Hash, it.Reason = Hash(hashOf(p.messages[it.Offset].id)), fmt.Sprintf("error %d.", it.Offset)
		if !cached {
			it.Offset = -1
		}
		g.Items = append(g.Items, it)
	}
	var v AckVerdict
	if m.maybe("transaction") {
		v = m.transact(Transaction{Acks: []AckGroup{g}, Fenced: named, Leases: fences}).Acks[0]
	} else {
		v = m.ack(g)[0]
	}
	switch accepted := v.Items[0].Success; {
	case accepted && mustRefuse:
		m.fail(p, "ack%s is accepted, but its lease has expired or it matches several leases", call)
	case !accepted && (mustRefuse || mayRefuse):
		return
	}
	earlier := len(p.dead)
	p.ack(l, items, m.retries)
	var dead []int64
	m.scan(`SELECT ARRAY(SELECT offset_ FROM queen.log_dlq WHERE partition_id = $1 AND consumer_group = $2
AND starts_with(error, format('error %s.', offset_)) ORDER BY 1)`, []any{p.id, g.Group}, &dead)
	if want := slices.Sorted(slices.Values(p.dead)); !slices.Equal(dead, want) {
		m.fail(p, "after ack%s, the dead letters with their own errors are %v, want %v", call, dead, want)
	}
	for i, it := range items {
		if want := (AckItemVerdict{Success: true, DLQ: slices.Contains(p.dead[earlier:], it.Offset)}); v.Items[i] != want {
			m.fail(p, "ack%s: offset %d gets %+v, want %+v", call, it.Offset, v.Items[i], want)
		}
	}
	m.checkDepth(p.group, "after ack"+call+", depth")
}

func (m *mixed) expireLease(p *mixedProgress) {
	l := m.someLease(p)
	if l == nil || l.expired {
		return
	}
	m.on(p).makeDue("lease = $2", l.id)
	m.exec("UPDATE queen.log_consumers SET lease_expires_at = now() WHERE partition_id = $1 AND worker_id = $2", p.id, l.id)
	l.expired = true
	for _, at := range l.offsets {
		p.jobs[at].expiries++
	}
}

func (m *mixed) endWaits(p *mixedProgress) {
	m.on(p).makeDue("lease IS NULL AND consumer_group = $2", p.group.name)
	m.exec("UPDATE queen.log_consumers SET retry_at = now() WHERE partition_id = $1 AND consumer_group = $2 AND retry_at > now()", p.id, p.group.name)
	for at := range p.jobs {
		p.jobs[at].waits = false
	}
}

// retryAll takes steps so small that they end within partitions too.
func (m *mixed) retryAll(p *mixedProgress) {
	m.subscribe(p.group)
	limit := 1 + m.draw("step", 6)
	for partition, offset := new(""), new(int64(0)); partition != nil; {
		m.scan("SELECT next_partition, next_offset FROM queen.retry_jobs($1, $2, $3, NULL, $4, $5, $6)",
			[]any{m.tenant, m.queue, p.group.name, *partition, *offset, limit}, &partition, &offset)
	}
	for _, each := range p.group.progress {
		for at := range each.jobs {
			each.jobs[at].waits = false
		}
	}
}

func (m *mixed) retryOne(p *mixedProgress) {
	if waiting := slices.DeleteFunc(p.unfinished(), func(at int64) bool { return !p.jobs[at].waits }); len(waiting) > 0 {
		at := pick(m, "job", waiting)
		m.actOn(p, "retry_job", at, "unfinished")
		p.jobs[at].waits = false
	}
}

// cancelSome tries to cancel jobs in any state. A cancel ends the job's lease.
func (m *mixed) cancelSome(p *mixedProgress) {
	m.subscribe(p.group)
	for range 3 {
		at := int64(m.draw("job", len(p.jobs)))
		want, cancels := p.cancelOutcome(at, m.unordered)
		if m.actOn(p, "cancel_job", at, want); cancels {
			p.jobs[at] = mixedJob{done: true, cancelled: true}
			p.leases = slices.DeleteFunc(p.leases, func(l *mixedLease) bool { return l.ordered || slices.Contains(l.offsets, at) })
		}
	}
}

func (m *mixed) actOn(p *mixedProgress, routine string, at int64, want string) {
	var got string
	m.scan("SELECT outcome FROM queen."+routine+"($1, $2, $3, $4, $5)", []any{m.tenant, m.queue, p.group.name, kafkawire.PartitionName(p.number), at}, &got)
	if got != want {
		m.fail(p, "%s of offset %d returns %q, want %q", routine, at, got, want)
	}
}

func (m *mixed) pauseOrResume(p *mixedProgress) {
	m.subscribe(p.group)
	p.group.paused = !p.group.paused && m.maybe("pause")
	m.exec("SELECT queen.set_group_paused($1, $2, $3, $4)", m.tenant, p.group.name, m.queue, p.group.paused)
}

func (m *mixed) seekPartition(p *mixedProgress) {
	m.subscribe(p.group)
	to, next := wire.Seek{At: time.Unix(0, 0)}, p.start
	if m.maybe("to the end") {
		to, next = wire.Seek{ToEnd: true}, int64(len(p.jobs))
	}
	m.must(only(m.store.Seek(m.ctx, m.tenant, p.group.name, m.queue, kafkawire.PartitionName(p.number), to, nil)))
	p.moveTo(next)
}

// joinOrCommit lets the Kafka group's member join, or leave and commit an offset.
func (m *mixed) joinOrCommit(p *mixedProgress) {
	p = m.groups[2].progress[p.number]
	p.group.reads = true
	join := m.maybe("join")
	m.must(m.store.UpdateKafkaGroup(m.ctx, m.tenant, p.group.name, true, nil, func(g *coordinator.Group) {
		if g.Leave("m", nil); join {
			topics := kmsg.ConsumerMemberMetadata{Topics: []string{m.queue}}
			g.Join(&kmsg.JoinGroupRequest{
				ProtocolType: "consumer", SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 300_000,
				Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: topics.AppendTo(nil)}},
			}, kafkawire.Client{}, "m")
		}
	}))
	if join {
		return
	}
	next := int64(len(p.jobs) - m.draw("unread", len(p.jobs)))
	c := &coordinator.Commit{Tenant: m.tenant, Group: p.group.name, Generation: -1, Partitions: []uuid.UUID{p.uid}, Offsets: []int64{next}}
	c.Metadata = append(c.Metadata, nil)
	r, err := m.store.CommitKafkaOffsets(m.ctx, c, nil)
	m.must(err)
	m.check("Kafka commit", int(r.Code), 0)
	p.moveTo(next)
}

// deleteRecords removes the oldest segment.
func (m *mixed) deleteRecords(p *mixedProgress) {
	if p.start < int64(len(p.messages)) {
		p.start = p.messages[p.start].segmentEnd + 1
		m.must(only(m.store.DeleteKafkaRecords(m.ctx, m.tenant, m.queue, p.number, p.start)))
	}
}

// ageAndTrim makes a partition an hour older, runs retention on the queue, and compares the result with its preview.
func (m *mixed) ageAndTrim(aged *mixedProgress) {
	(&scene{world: m.world, lane: aged.lane}).aged(time.Hour)
	for at := range aged.messages {
		aged.messages[at].hours++
	}
	preview, err := m.store.PreviewRetention(m.ctx, m.queueRef(), mixedRetention)
	m.must(err)
	var removed wire.RetentionPreview
	task := m.world.task(TaskRetention)
	for _, p := range aged.group.progress {
		m.must(only(m.store.Trim(m.ctx, task, []int64{p.id}, 1000, true)))
		from := p.start
		m.scan("SELECT log_start FROM queen.log_partitions WHERE id = $1", []any{p.id}, &p.start)
		if p.start > from && p.start == int64(len(p.messages)) {
			p.idsFrom = p.start
		}
		for at := from; at < int64(len(p.messages)); at++ {
			msg, needs := p.messages[at], m.neededBy(p.number, at, at)
			switch {
			case at >= p.start:
				// Completed retention also waits until the other groups have polled past a replay.
				afterReplay := slices.ContainsFunc(p.messages[p.start:at+1], func(each mixedMessage) bool { return each.replayFor != nil })
				if msg.hours > 1 || msg.hours == 1 && m.neededBy(p.number, 0, msg.segmentEnd) == "" && !afterReplay {
					m.rt.Fatalf("retention keeps offset %d of partition %d", at, p.number)
				}
				continue
			case msg.hours == 0 || msg.hours == 1 && needs != "":
				m.rt.Fatalf("retention deletes offset %d of partition %d before its age limit; unfinished by %q", at, p.number, needs)
			case needs != "":
				removed.Unfinished++
			}
			removed.Messages++
		}
	}
	if preview != removed {
		m.rt.Fatalf("the retention preview is %+v, want %+v", preview, removed)
	}
}

// neededBy names a reader that has not finished a range of offsets, or returns "".
func (m *mixed) neededBy(partition int32, first, last int64) string {
	name := "a future reader"
	for _, g := range m.groups {
		if !g.reads {
			continue
		}
		if slices.ContainsFunc(g.progress[partition].jobs[first:last+1], func(j mixedJob) bool { return !j.done }) {
			return g.name
		}
		name = ""
	}
	return name
}

func (m *mixed) checkGroups() {
	m.checkRanges()
	m.checkSlowestDepth()
	for i, g := range m.groups {
		if g.reads {
			m.checkDepth(g, "depth")
		}
		if g.reads && i < 2 {
			m.checkPending(g)
		}
		if g.reads && i == 0 {
			m.checkJobList(g)
		}
	}
}

func (p *mixedProgress) depth() PartitionDepth {
	d := PartitionDepth{Partition: kafkawire.PartitionName(p.number)}
	for _, at := range p.unfinished() {
		switch d.Pending++; p.state(at) {
		case wire.JobStateRunning:
			d.Processing++
		case wire.JobStateRetrying:
			d.Retrying++
		}
	}
	return d
}

// checkSlowestDepth requires the depth without a group to be that of a reader with the most pending jobs.
func (m *mixed) checkSlowestDepth() {
	depth, err := depthOf(m.ctx, m.store, m.queueRef(), "")
	m.must(err)
	for _, got := range depth.Partitions {
		got = modelled(got)
		var readers []PartitionDepth
		for _, g := range m.groups {
			for _, p := range g.progress {
				if d := p.depth(); g.reads && d.Partition == got.Partition {
					readers = append(readers, d)
				}
			}
		}
		if len(readers) > 0 && !slices.Contains(readers, got) || slices.ContainsFunc(readers, func(d PartitionDepth) bool { return d.Pending > got.Pending }) {
			m.rt.Fatalf("the depth without a group is %+v, want the slowest of %+v", got, readers)
		}
	}
}

func (m *mixed) checkDepth(g *mixedGroup, what string) {
	depth, err := depthOf(m.ctx, m.store, m.queueRef(), g.name)
	m.must(err)
	for i, d := range depth.Partitions {
		depth.Partitions[i] = modelled(d)
	}
	for _, p := range g.progress {
		if want := p.depth(); !slices.Contains(depth.Partitions, want) {
			m.fail(p, "%s is %+v, want %+v", what, depth.Partitions, want)
		}
	}
}

// checkPending matters because a broker tries only the partitions that Pending lists as ready.
func (m *mixed) checkPending(g *mixedGroup) {
	listed, err := allPending(m.ctx, m.store, m.queueRef(), g.name, m.delay)
	m.must(err)
	for _, p := range g.progress {
		ready := func(l Pending) bool { return l.PartitionID == p.id && l.LeasedUntil.IsZero() && l.VisibleAt.IsZero() }
		if due := p.due(m.unordered, m.delay > 0); len(due) > 0 && !slices.ContainsFunc(listed, ready) {
			m.fail(p, "offsets %v are due, but Pending does not list the partition as ready", due)
		}
	}
}
