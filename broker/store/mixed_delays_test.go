package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/queengate/queengate/broker/internal/joblist"
	"github.com/queengate/queengate/internal/kafkawire"
	"github.com/queengate/queengate/wire"
)

// The steps of TestMixedUseLosesNoWork for rate limits and delayed pushes.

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

// pushDelayed uses an id that may be pending, fired or pushed without a delay.
func (m *mixed) pushDelayed(p *mixedProgress) {
	id, name := pick(m, "id", []string{"later", "even later", txn(0)}), kafkawire.PartitionName(p.number)
	call := scheduleCall(Partition{ID: p.id, Tenant: m.tenant, Queue: m.queue, DedupWindow: 1000 * time.Hour}, time.Hour, id)
	op := call.Writes[0].Op
	op.Push, op.Key = true, wire.DelayedPushKey(name, id)
	want := wire.TimerDuplicate
	if !slices.Contains(p.delayed, id) && !slices.ContainsFunc(p.messages, func(msg mixedMessage) bool { return msg.id == id }) {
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
