package store

import (
	"testing"
	"time"

	"github.com/queengate/queengate/wire"
)

func TestBackoffDoublesWithJitterUpToItsMaximum(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for _, c := range []struct{ base, most, failures, low, high int }{
		{1000, 0, 0, 1000, 1250},
		{1000, 0, 3, 8000, 10000},
		{1000, 5000, 3, 4000, 5000},
		{1000, 0, 1<<31 - 1, 69_120_000, 86_400_000},
		{1000, 300, 0, 300, 300},
	} {
		var low, high int
		w.scan("SELECT min(ms), max(ms) FROM (SELECT queen.retry_backoff_ms($1, $2, $3) AS ms FROM generate_series(1, 200)) s",
			[]any{c.base, c.most, c.failures}, &low, &high)
		if low < c.low || high > c.high || high-low < (c.high-c.low)/2 {
			t.Errorf("%+v: delays from %d to %d ms", c, low, high)
		}
	}
}

func TestBackoffFollowsTheFailuresOfOneMessage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec("UPDATE queen.queues SET retry_backoff_ms = 60000")
	l := w.lane("a")
	w.push(l, 2)
	for _, c := range []struct {
		say  string
		want time.Duration
	}{{"f0", time.Minute}, {"f0", 2 * time.Minute}, {"f0", 4 * time.Minute}, {"c0 f1", time.Minute}} {
		lease, _ := w.lease(l, 2)
		if wait := w.ack(w.group(l, lease, parseSay(c.say, known)...))[0].Wait; wait < c.want || wait > c.want*5/4 {
			t.Errorf("%s: waits %s, want %s", c.say, wait, c.want)
		}
		claimed := w.pop(w.claim(wire.QueueModeGroup, l))[0]
		pending, err := allPending(w.ctx, w.store, w.queueRef(), wire.QueueModeGroup, 0)
		if err != nil || claimed.Status != ClaimEmpty || claimed.VisibleAt.IsZero() || !pending[0].VisibleAt.Equal(claimed.VisibleAt) {
			t.Fatalf("during the wait: claimed %+v, pending %+v, %v", claimed, pending, err)
		}
		w.exec("UPDATE queen.log_consumers SET retry_at = clock_timestamp()")
	}
}
