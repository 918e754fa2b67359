package store

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/joblist"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// campaign gives a queue n delayed pushes for one time, which passed the given number of minutes ago. Their ids count from 0.
func (w *world) campaign(tenant uuid.UUID, queue string, n, minutes int) Partition {
	w.t.Helper()
	p := noError(w.store.Provision(w.ctx, tenant, []Pair{{queue, "p"}}, Caps{}))[0]
	const step = 10_000 // stays within the statement timeout
	for from, now := 0, time.Now(); from < n; from += step {
		w.exec(`INSERT INTO queen.timers SELECT $1, gen_random_uuid(), $2, $6::timestamptz - $7 * interval '1 min', $6, $6 + n * interval '1 us', 200,
    abs(uuid_hash($1) % queen.timer_shards()), $3, 'push:' || md5(n::text), n, '', convert_to(repeat('1', 200), 'UTF8')
FROM generate_series($4, $5 - 1) n`, tenant, p.ID, queue, from, min(from+step, n), now, minutes)
	}
	w.exec("SELECT queen.account_timers($1, false, $2, $2::bigint * 200)", tenant, n)
	return p
}

// shardNeighbour returns another tenant in the timer shard of w.tenant.
func (w *world) shardNeighbour() (tenant uuid.UUID) {
	w.scan(`SELECT id FROM generate_series(1, 10000) n, CAST(md5(n::text) AS uuid) id
WHERE abs(uuid_hash(id) % queen.timer_shards()) = abs(uuid_hash($1) % queen.timer_shards()) LIMIT 1`, []any{w.tenant}, &tenant)
	return tenant
}

// fireRound fires a round of campaigns, checks their order and adds to the number that each queue has fired.
func (w *world) fireRound(limit int, fired map[string]int) {
	w.t.Helper()
	due := w.dueTimers(limit, 8<<20)
	for i, v := range noError(w.store.FireTimers(w.ctx, due, false)) {
		queue := due[i].Partition.Queue
		for _, f := range due[i].Frames {
			if v.Status != PushStored || f.TransactionID != fmt.Sprint(fired[queue]) {
				w.t.Fatalf("%s: job %s in place %d has the status %v", queue, f.TransactionID, fired[queue], v.Status)
			}
			fired[queue]++
		}
	}
}

func TestTenantsAndQueuesShareARoundOfTimers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.campaign(w.tenant, "campaign", 500, 3)
	w.campaign(w.tenant, "other", 30, 2)
	w.campaign(w.tenant, "tomorrow", 1, -1440)
	w.campaign(w.shardNeighbour(), "neighbour", 60, 1)
	fired := map[string]int{}
	for _, want := range []map[string]int{{"campaign": 25, "other": 25, "neighbour": 50}, {"campaign": 110, "other": 30, "neighbour": 60}} {
		if w.fireRound(100, fired); !maps.Equal(fired, want) {
			t.Fatalf("fired %v, want %v", fired, want)
		}
	}

	w.campaign(w.tenant, "late", 1, 0)
	for round := 0; fired["late"] == 0; round++ {
		if w.fireRound(1, fired); round == 50 {
			t.Fatal("a queue starves if a round has no room for every queue")
		}
	}
}

// timerBacklog creates a campaign of n due jobs, and returns statements that must not read it.
func (w *world) timerBacklog(n int) []jobRead {
	p := w.campaign(w.tenant, "campaign", n, 3)
	w.campaign(w.tenant, "other", 1, 2)
	w.campaign(w.shardNeighbour(), "neighbour", 1, 1)
	locked := []int64{p.ID}
	shards, _, err := w.store.NextTimers(w.ctx, locked, time.Second)
	if err != nil || len(shards) != 1 {
		w.t.Fatalf("due shards behind a locked partition: %v, %v", shards, err)
	}
	timed := scheduleCall(p, 0, "timed")
	timed.Writes[0].Op.Push = true
	at := &timed.Writes[0].Op.At
	w.scan("SELECT min(deliver_at) FROM queen.timers", nil, at)
	return []jobRead{
		{"round", dueTimers, []any{shards, nil, 10, 1 << 20}, 10},
		{"round beside a lock", dueTimers, []any{shards, locked, 10, 1 << 20}, 2},
		{"next beside a lock", nextTimers, []any{locked, time.Second}, 1},
		{"page", delayedJobs, []any{w.tenant, "campaign", nil, "campaign", *at, at.Add(3*time.Minute + time.Duration(n-100)*time.Microsecond), "", 10, 1 << 20, true}, 10},
		{"cancel", "SELECT queen.end_delay($1, 'campaign', NULL, NULL, 'p', 'finished', true)", []any{w.tenant}, 1},
		{"push", pushTimersCall, append(append(timed.args(), timed.dedupArgs(0)...), true), 1},
		{"schedule", applyTimersCall, timed.args(), 1},
	}
}

func TestTimerStatementsDoNotReadABacklog(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newUnusedWorld(t)
	reads := w.timerBacklog(25_000)
	for _, statistics := range []string{"none", "current"} {
		for _, r := range reads {
			if n := w.buffersOf(r); n > 700 { // the timers fill more than 1,000
				t.Errorf("%s, statistics %s: %v buffers", r.name, statistics, n)
			}
		}
		w.exec("ANALYZE queen.timers")
	}
}

func TestJobsWithOneTimeAreListedInFiringOrder(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.campaign(w.tenant, "q", 10, -1)
	for _, want := range []joblist.DelayedPage{{}, {Queue: "q"}, {Queue: "q", Partition: "p"}} {
		want.Limit, want.MaxBytes = 1, wire.MaxTimerPayloadBytes
		for i := range 10 {
			page, more, err := w.store.DelayedJobs(w.ctx, w.tenant, want)
			if err != nil || len(page) != 1 || page[0].TransactionID != fmt.Sprint(i) || more != (i < 9) {
				t.Fatalf("page %d of %+v: %+v, %v, %v", i, want, page, more, err)
			}
			want.After = page[0].DelayedPosition
		}
	}
}

// BenchmarkTimerBacklog runs statements beside a million due jobs.
func BenchmarkTimerBacklog(b *testing.B) {
	w := newWorld(b)
	for _, r := range w.timerBacklog(1_000_000) {
		b.Run(r.name, func(b *testing.B) {
			buffers := w.buffersOf(r)
			for b.Loop() {
				w.exec(r.sql, r.args...)
			}
			b.ReportMetric(buffers, "buffers")
		})
	}
	fired := map[string]int{}
	if w.fireRound(1000, fired); !maps.Equal(fired, map[string]int{"campaign": 998, "other": 1, "neighbour": 1}) {
		b.Errorf("the first round fired %v", fired)
	}
}
