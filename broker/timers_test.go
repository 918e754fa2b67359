package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/steady"
	"github.com/queengate/queengate/wire"
)

func serveTimers(t *testing.T, pool *pgxpool.Pool, change func(*Config)) *world {
	db := store.New(pool)
	return serveWith(t, pool, Deps{Store: db, Timers: db}, change)
}

// scheduleOp is a timer whose txn is its key and whose payload is "secret".
func scheduleOp(queue, key string, delayMillis int) string {
	return fmt.Sprintf(`{"op":"schedule","queue":%q,"timerKey":%q,"txn":%[2]q,"delayMs":%d,"payload":"InNlY3JldCI="}`, queue, key, delayMillis)
}

func (w *world) schedule(ops ...string) []wire.TimerResult {
	w.t.Helper()
	return decode[struct{ Results []wire.TimerResult }](w.t, w.do("POST", "/api/v1/timers", "["+strings.Join(ops, ",")+"]").want(w.t, 200)).Results
}

func (w *world) pendingTimers(queue string) int {
	return len(decode[wire.TimerPage](w.t, w.do("GET", "/api/v1/timers/"+queue, "").want(w.t, 200)).Rows)
}

// awaitFired waits until a queue has no timers and consumes its messages.
func (w *world) awaitFired(queue string) []message {
	w.t.Helper()
	testkit.Eventually(w.t, testkit.Patience, "the timers of "+queue+" to fire", func() bool { return w.pendingTimers(queue) == 0 })
	return decode[popped](w.t, w.do("GET", "/api/v1/pop/queue/"+queue+"?autoAck=true&batch=1000&wait=true", "").want(w.t, 200)).Messages
}

func (w *world) switchTimers(body string) {
	w.t.Helper()
	w.do("POST", "/api/v1/system/kv-timers", body).want(w.t, 200)
}

func TestTimersFireOnceWhileBrokersAndCancelsRace(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	pool := setup(t, nil).pool
	brokers := []*world{serveTimers(t, pool, nil), serveTimers(t, pool, nil), serveTimers(t, pool, nil)}
	var want []wire.TimerResult
	for i := range 100 {
		want = append(want, brokers[i%3].schedule(scheduleOp("q", fmt.Sprint("kept", i), i%20), scheduleOp("q", fmt.Sprint(i), 0))...)
		if decode[wire.TimerResult](t, brokers[0].do("DELETE", fmt.Sprint("/api/v1/timers/q/", i), "")).Status == wire.TimerCancelled {
			want = want[:len(want)-1]
		}
	}
	want = append(want, brokers[1].schedule(scheduleOp("q", "taken over", 300))...)
	brokers[1].stop()
	for _, m := range brokers[0].awaitFired("q") {
		i := slices.IndexFunc(want, func(r wire.TimerResult) bool { return r.MessageID.String() == m.ID })
		created, err := time.Parse(time.RFC3339, m.CreatedAt)
		if err != nil || i < 0 || created.Before(want[i].DeliverAt) || m.TransactionID != want[i].TransactionID {
			t.Fatalf("fired twice, early or after a cancel: %+v", m)
		}
		want = slices.Delete(want, i, i+1)
	}
	if len(want) > 0 {
		t.Errorf("never fired: %+v", want)
	}
}

func TestLockedRowsDoNotHoldUpOtherTimers(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := serveTimers(t, setup(t, nil).pool, nil)
	for _, table := range []string{"log_partitions", "timers"} {
		w.switchTimers(`{"timersFire":false}`)
		for batch := range 4 { // a whole round
			var ops []string
			for i := range 250 {
				ops = append(ops, scheduleOp(table, fmt.Sprint(batch, "-", i), 0))
			}
			w.schedule(ops...)
		}
		tx, err := w.pool.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer tx.Rollback(t.Context())
		if _, err := tx.Exec(t.Context(), "SELECT FROM queen."+table+" FOR UPDATE"); err != nil {
			t.Fatal(err)
		}
		w.switchTimers(`{"timersFire":true}`)
		w.schedule(scheduleOp("behind-"+table, "k", 0))
		w.awaitFired("behind-" + table)
		load := steady.Start(t, func() error {
			a, err := w.try("POST", "/api/v1/timers", "["+scheduleOp(table, "load-"+uuid.NewString(), 0)+"]")
			return a.check(err, 200, "")
		})
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		var got []message
		fired := 0 // timers of the load
		receive := func() {
			for _, m := range w.pop(table + "?autoAck=true&batch=1000").Messages {
				if strings.HasPrefix(m.TransactionID, "load-") {
					fired++
				} else {
					got = append(got, m)
				}
			}
		}
		testkit.Eventually(t, testkit.Patience, "the postponed timers to fire", func() bool { receive(); return len(got) >= 1000 })
		scheduled := load.FinishWithoutFailures()
		testkit.Eventually(t, testkit.Patience, "all timers to fire", func() bool { receive(); return fired == scheduled && w.pendingTimers(table) == 0 })
		if len(got) != 1000 || got[0].TransactionID != "0-0" || got[999].TransactionID != "3-249" {
			t.Errorf("%s: %d messages, want 1000 in order", table, len(got))
		}
	}
}

func TestTimersOfEncryptedQueue(t *testing.T) {
	t.Parallel()
	w := serveTimers(t, setup(t, nil).pool, with(testKey(t, 1)))
	w.switchTimers(`{"timersFire":false}`)
	w.schedule(scheduleOp("q", "before", 0))
	serve(t, w.pool, with(testKey(t, 1))).encrypt("q", true) // the first broker's cache is now stale
	w.schedule(scheduleOp("q", "after", 0))
	var plain string
	err := w.pool.QueryRow(t.Context(), "SELECT string_agg(timer_key, ' ') FROM queen.timers WHERE payload LIKE '%secret%'").Scan(&plain)
	if err != nil || plain != "before" {
		t.Errorf("timers in plaintext: %q, %v", plain, err)
	}
	if got := decode[wire.Timer](t, w.do("GET", "/api/v1/timers/q/after", "")); string(got.Payload) != `"secret"` {
		t.Errorf("peek: %+v", got)
	}
	w.switchTimers(`{"timersFire":true}`)
	if got := data(w.awaitFired("q")); strings.Count(got, `"secret"`) != 2 {
		t.Errorf("fired: %s", got)
	}
	w.sealedOnly("q", 2)
}

func TestScheduleRecreatesAQueueDeletedElsewhere(t *testing.T) {
	t.Parallel()
	other := setup(t, nil)
	w := serveTimers(t, other.pool, nil)
	w.schedule(scheduleOp("q", "old", int(time.Hour.Milliseconds())))
	other.do("DELETE", "/api/v1/resources/queues/q", "").want(t, 200)
	w.schedule(scheduleOp("q", "new", 0))
	if got := w.awaitFired("q"); len(got) != 1 || got[0].TransactionID != "new" {
		t.Errorf("fired: %+v", got)
	}
}

func TestTimerWaitsForItsEncryptionKeyWithoutBlockingOthers(t *testing.T) {
	t.Parallel()
	keyless := serveTimers(t, setup(t, nil).pool, nil)
	keyless.switchTimers(`{"timersFire":false}`)
	keyless.schedule(scheduleOp("sealed", "k", 0), scheduleOp("plain", "k", 0))
	serve(t, keyless.pool, with(testKey(t, 1))).encrypt("sealed", true)
	keyless.switchTimers(`{"timersFire":true}`)
	keyless.awaitFired("plain")
	if !decode[wire.Timer](t, keyless.do("GET", "/api/v1/timers/sealed/k", "")).Found {
		t.Fatal("the timer is gone, although no broker could encrypt it")
	}
	if got := serveTimers(t, keyless.pool, with(testKey(t, 1))).awaitFired("sealed"); len(got) != 1 {
		t.Errorf("fired %d messages, want 1", len(got))
	}
}
