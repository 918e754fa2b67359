package ephemeral

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/wire"
)

// fixture drives the queue "q" on a fake clock.
type fixture struct {
	*testing.T
	*tenant
	grants wire.Grants
	ids    map[string]string // by payload
}

func withFixture(t *testing.T, o wire.EphemeralOptions, test func(*fixture)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := New(Deps{}, Config{Defaults: o})
		f := &fixture{T: t, ids: map[string]string{}, tenant: &tenant{service: s, queues: map[string]*queue{}, until: time.Now().AddDate(1, 0, 0)}}
		test(f)
		f.close()
		f.want(fmt.Sprint(s.bytes.Load(), s.queues.Load(), f.used), "0 0 {0 0}")
	})
}

func (f *fixture) want(got any, want string) {
	f.Helper()
	if fmt.Sprint(got) != want {
		f.Fatalf("got %v, want %s", got, want)
	}
}

// on returns the error code of do, or "".
func (f *fixture) on(do func(*queue, time.Time) error) string {
	if e := wire.AsError(f.withQueue("q", &f.grants, do)); e != nil {
		return string(e.Code)
	}
	return ""
}

func (f *fixture) push(partition, payloads string) string {
	return f.on(func(q *queue, now time.Time) error {
		return q.push(partition, bytes.Fields([]byte(payloads)), f.grants.EphemeralBytes, now)
	})
}

// pop returns the payloads, with a ' for each earlier delivery.
func (f *fixture) pop(group string, batch int) string {
	var got []string
	code := f.on(func(q *queue, now time.Time) error {
		g, err := q.join(group, f.grants.EphemeralBytes)
		if err != nil {
			return err
		}
		next, _, _ := q.peek(g, "", batch, maxResponse)
		for _, m := range q.deliver(g, next, group == "auto", now) {
			f.ids[string(m.Payload)] = m.ID
			got = append(got, string(m.Payload)+strings.Repeat("'", m.Attempts-1))
		}
		return nil
	})
	return code + strings.Join(got, " ")
}

func (f *fixture) settle(group, payload string, failed bool) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ack("q", group, wire.EphemeralAck{ID: f.ids[payload], Failed: failed})
}

func TestLeasesAndRetriesArePerMessageAndGroup(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{RetryLimit: 2}, func(f *fixture) {
		f.push("z", "d")
		f.push("a:1", "a b c")
		f.want(f.pop("g", 1), "a")
		f.want(f.pop("g", 1), "b")
		f.want(f.pop("h", 1), "a")
		f.want(f.settle("h", "b", false), "unknown")
		f.want(f.settle("g", "b", true), "redelivered")
		f.want(f.settle("g", "a", true), "redelivered")
		f.want(f.pop("g", 9), "a' b' c d")
		f.want(f.settle("g", "a", true), "acked")
		f.want(f.settle("g", "d", false), "acked")
		f.want(f.settle("g", "d", false), "unknown")
		time.Sleep(29 * time.Second)
		f.want(f.pop("g", 9), "")
		time.Sleep(2 * time.Second)
		f.want(f.pop("g", 9), "c'")
		f.want(f.pop("h", 9), "a' b c d")
		f.want(f.queues["q"].drops, "{0 0 2}")
	})
}

func TestDropOldestEvictsFromThePushedPartitionOnly(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{MaxLength: 3, Policy: wire.EphemeralDropOldest}, func(f *fixture) {
		f.push("p", "a b c")
		f.want(f.pop("g", 1), "a")
		f.want(f.push("other", "x"), "queue_full")
		f.want(f.push("p", "w x y z"), "payload_too_large")
		f.want(f.push("p", "d e"), "")
		f.want(f.settle("g", "a", false), "unknown")
		f.want(f.queues["q"].depth("").Groups, "[{g 3 1}]")
		f.want(f.pop("g", 9), "c d e")
		f.want(f.queues["q"].drops, "{2 0 0}")
	})
}

func TestTTLAndIdleCollection(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{TTLSeconds: 10}, func(f *fixture) {
		f.push("p", "a")
		time.Sleep(6 * time.Second)
		f.push("p", "b")
		time.Sleep(6 * time.Second)
		f.want(f.collect(time.Now()), "true")
		f.want(f.pop("g", 9), "b")
		time.Sleep(6 * time.Second)
		f.want(f.do(func(time.Time) error { return nil }), "<nil>")
		f.collect(time.Now().Add(-time.Second))
		f.want(len(f.queues), "0")

		f.push("p", "c d")
		f.want(f.pop("g", 9), "c d")
		f.want(f.settle("g", "b", false), "unknown") // ids do not repeat
		time.Sleep(time.Minute)
		f.want(f.collect(time.Now()), "false")
	})
}

func TestLimitsRefuseWholePushesAndLeaveQueuesReadable(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{MaxBytes: 4}, func(f *fixture) {
		f.want(f.push("p", "aa bbb"), "payload_too_large")
		f.want(len(f.queues), "0")
		f.grants.EphemeralBytes = new(int64(3))
		f.want(f.push("p", "aa"), "")
		f.want(f.push("p", "b c"), "ephemeral_quota_exceeded")
		f.service.cfg.MaxBytes = f.service.bytes.Load()
		f.want(f.push("p", "b"), "ephemeral_unavailable")
		f.want(f.pop("auto", 9), "aa")
		f.want(f.push("p", "b"), "")
		f.until = time.Now().Add(-time.Second)
		f.want(f.pop("auto", 9), "owner_moved")
	})
}

// Whatever the order of operations, each group completes every message once, and all memory is freed.
func TestRandomOperationsDeliverEverythingToEveryGroup(t *testing.T) {
	withFixture(t, wire.EphemeralOptions{RetryLimit: 1000, MaxLength: 50}, func(f *fixture) {
		random := rand.New(rand.NewPCG(1, 2))
		groups, pushed, completed := []string{"g", "h", "auto"}, 0, map[string]bool{}
		consume := func(group string, batch, outcomes int) {
			for payload := range strings.FieldsSeq(strings.ReplaceAll(f.pop(group, batch), "'", "")) {
				f.want(completed[group+payload], "false")
				if n := random.IntN(outcomes); group == "auto" || n < 2 && f.settle(group, payload, n == 1) == "acked" {
					completed[group+payload] = true
				}
			}
		}
		for _, group := range groups {
			f.pop(group, 1)
		}
		for i := range 5000 {
			if f.push(fmt.Sprint(random.IntN(4)), fmt.Sprint(i)) == "" {
				pushed++
			}
			consume(groups[random.IntN(3)], 1+random.IntN(9), 3)
			time.Sleep(time.Second)
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		for _, group := range groups {
			consume(group, 50, 1)
		}
		f.want(len(completed), fmt.Sprint(3*pushed))
		f.want(f.queues["q"].size(), "{0 3 0 0}")
	})
}

func TestWindowHoldsAWaitingPop(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for window, want := range map[wire.EphemeralWindow]time.Duration{
		{}: 0, {Millis: 1000}: time.Second, {Millis: 1000, Count: 2}: 0, {Count: 3}: time.Minute, {Millis: 99_000}: time.Minute,
	} {
		p := poll{deadline: now.Add(time.Minute)}
		if got := p.readyAt(window, 2, now).Sub(now); got != want {
			t.Errorf("%+v holds two messages for %v, want %v", window, got, want)
		}
	}
}
