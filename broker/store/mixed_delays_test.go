package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/joblist"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// The steps of TestMixedUseLosesNoWork for rate limits, replays, delayed pushes and reused ids.

func (m *mixed) limitRate(p *mixedProgress) {
	m.makeUnordered()
	rate := pick(m, "rate", []int{2, 5, 9})
	m.on(p).set(fmt.Sprintf("rate_limit = '%d/2h'", rate))
	for _, each := range p.group.progress {
		each.rate = rate
	}
}

// ageDeliveries lets a little more than half of the limit's period pass.
func (m *mixed) ageDeliveries(p *mixedProgress) {
	m.exec(`UPDATE queen.log_consumers SET recent_deliveries = (
    SELECT array_agg(r.value - r.n % 2 * 61 * 60000000 ORDER BY r.n) FROM unnest(recent_deliveries) WITH ORDINALITY AS r (value, n))
WHERE partition_id = $1 AND consumer_group = $2`, p.id, p.group.name)
	p.recent = [2]int{0, p.recent[0]}
}

func (m *mixed) countDeliveries(p *mixedProgress, n int) {
	if p.rate == 0 {
		return
	}
	if p.recent[0] += n; p.recent[0]+p.recent[1] > p.rate {
		m.fail(p, "%v deliveries exceed the limit of %d", p.recent, p.rate)
	}
}

// replay puts one of the group's dead letters back into its partition.
func (m *mixed) replay(p *mixedProgress) {
	if l := m.someLease(p); len(p.dead) == 0 && l != nil {
		m.send(p, l, AckItem{Offset: l.offsets[0], Status: wire.AckDLQ})
	}
	if len(p.dead) == 0 {
		return
	}
	var letter uuid.UUID
	m.scan("SELECT id FROM queen.log_dlq WHERE partition_id = $1 AND consumer_group = $2 AND offset_ = $3 LIMIT 1",
		[]any{p.id, p.group.name, p.dead[0]}, &letter)
	id := LetterPrefix + letter.String()
	s := m.segmentOf(p.lane, id)
	v, err := m.store.MoveLetters(m.ctx, &Move{
		Tenant: m.tenant, Letters: []uuid.UUID{letter}, Partition: Partition{ID: p.id, UID: p.uid},
		RawBytes: s.RawBytes, Blob: s.Blob, Hashes: s.Hashes,
	})
	m.must(err)
	m.check("replay", v.Outcome, MoveDone)
	p.dead = p.dead[1:]
	m.addMessage(p, mixedMessage{id: id, segmentEnd: v.Base, replayFor: p.group})
}

// holder returns the offset of the job in the log that makes a push a duplicate, or -1.
func (m *mixed) holder(p *mixedProgress, id string, until wire.DedupUntil) int64 {
	at := int64(len(p.messages)) - 1
	for at >= 0 && p.messages[at].id != id {
		at--
	}
	if until == "" && at >= p.idsFrom {
		return at
	}
	readers := slices.DeleteFunc(slices.Clone(m.groups), func(g *mixedGroup) bool { return !g.reads })
	if at < p.start {
		return -1
	}
	started, finished := false, len(readers) > 0
	for _, g := range readers {
		j := g.progress[p.number].jobs[at]
		started = started || j.done || j.attempts > 0
		finished = finished && j.done
	}
	if finished || started && until == wire.DedupUntilStarted {
		return -1
	}
	return at
}

// pushUnique pushes up to three ids with dedupUntil.
func (m *mixed) pushUnique(p *mixedProgress) {
	until := pick(m, "until", []wire.DedupUntil{wire.DedupUntilStarted, wire.DedupUntilFinished})
	ids := pick(m, "ids", [][]string{{txn(0)}, {txn(1)}, {"later", txn(0), txn(2)}})
	s := m.segmentOf(p.lane, ids...)
	s.DedupWindow = 1000 * time.Hour
	var want []Dup
	var stored []string
	for i, id := range ids {
		if slices.Contains(p.delayed, id) {
			want = append(want, Dup{Frame: i, Offset: -1})
		} else if at := m.holder(p, id, until); at >= 0 {
			want = append(want, Dup{Frame: i, Offset: at})
		} else {
			stored = append(stored, id)
		}
	}
	v := m.transact(Transaction{Pushes: []Segment{s}, Rules: rulesFor(Pair{m.queue, kafkawire.PartitionName(p.number)}, until, s)})
	if v.Status != TransactionCommitted || !slices.EqualFunc(v.Pushes[0].Dups, want, func(a, b Dup) bool { return a.Frame == b.Frame && a.Offset == b.Offset }) {
		m.fail(p, "pushing %q until %s gives %+v, want the duplicates %+v", ids, until, v, want)
	}
	for _, id := range stored {
		m.addMessage(p, mixedMessage{id: id, segmentEnd: v.Pushes[0].LastOffset})
	}
}

// pushDelayed uses an id that may be pending, fired or pushed without a delay.
func (m *mixed) pushDelayed(p *mixedProgress) {
	id, name := pick(m, "id", []string{"later", "even later", txn(0)}), kafkawire.PartitionName(p.number)
	call := scheduleCall(Partition{ID: p.id, Tenant: m.tenant, Queue: m.queue, DedupWindow: 1000 * time.Hour}, time.Hour, id)
	op := call.Writes[0].Op
	op.Push, op.Key = true, wire.DelayedPushKey(name, id)
	op.DedupUntil, op.Replace = pick(m, "until", []wire.DedupUntil{"", wire.DedupUntilStarted, wire.DedupUntilFinished}), m.maybe("replace")
	want := wire.TimerDuplicate
	switch pending := slices.Index(p.delayed, id); {
	case pending >= 0 && op.Replace:
		want, p.delayed = wire.TimerRescheduled, append(slices.Delete(p.delayed, pending, pending+1), id)
	case pending < 0 && (op.Replace && op.DedupUntil == "" || m.holder(p, id, op.DedupUntil) < 0):
		want, p.delayed = wire.TimerScheduled, append(p.delayed, id)
	}
	if out := m.applyTimers(call)[0]; out.Err != nil || out.Results[0].Status != want {
		m.fail(p, "the delayed push of %q gives %+v, want %s", id, out, want)
	}
	m.checkDelayed(p)
}

// endDelay cancels a delayed job, or makes it due and fires it.
func (m *mixed) endDelay(p *mixedProgress) {
	if len(p.delayed) == 0 {
		m.pushDelayed(p)
	}
	if len(p.delayed) == 0 {
		return
	}
	id, cancel := pick(m, "delayed job", p.delayed), m.maybe("cancel")
	var outcome string
	m.scan("SELECT outcome FROM queen.end_delay($1, $2, NULL, NULL, $3, $4, $5)", []any{m.tenant, m.queue, kafkawire.PartitionName(p.number), id, cancel}, &outcome)
	due := m.dueTimers(10, 1<<20)
	if outcome != wire.JobStateDelayed || (len(due) == 0) != cancel {
		m.fail(p, "ending the delay of %q gives %q and %d due batches; cancel: %v", id, outcome, len(due), cancel)
	}
	if p.delayed = slices.DeleteFunc(p.delayed, func(other string) bool { return other == id }); !cancel {
		m.must(only(m.store.FireTimers(m.ctx, due, true)))
		m.addMessage(p, mixedMessage{id: id, segmentEnd: int64(len(p.messages))})
	}
	m.checkDelayed(p)
}

func (m *mixed) checkDelayed(p *mixedProgress) {
	name := kafkawire.PartitionName(p.number)
	listed, _, err := m.store.DelayedJobs(m.ctx, m.tenant, joblist.DelayedPage{Queue: m.queue, Partition: name, Limit: 10, MaxBytes: 1 << 20})
	m.must(err)
	counted, err := m.store.CountDelayedJobs(m.ctx, m.tenant, m.queue, name, 10)
	m.must(err)
	if !slices.EqualFunc(listed, p.delayed, func(d joblist.Delayed, id string) bool { return d.TransactionID == id }) || int(counted) != len(listed) {
		m.fail(p, "%d delayed jobs are counted and %+v listed, want %q", counted, listed, p.delayed)
	}
}
