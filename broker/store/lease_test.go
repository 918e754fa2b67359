package store

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

func TestExtendRenewsEveryLiveLeaseOfTheID(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	a, b, other := w.lane("a"), w.lane("b"), w.lane("other")
	for _, l := range []lane{a, b, other} {
		w.push(l, 2)
	}
	c := w.claim(wire.QueueModeGroup, a, b)
	c.Lease = 10 * time.Second
	w.pop(c)
	w.lease(other, 1)
	untouched := *w.cursor(other, wire.QueueModeGroup).Expires

	// extend returns how long each renewed part of the lease now lasts.
	extend := func(tenant, lease uuid.UUID, seconds int32) (left []time.Duration) {
		t.Helper()
		expiries, err := extendLease(w.ctx, w.store, tenant, lease, seconds)
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range expiries {
			left = append(left, at.Sub(w.now()).Round(time.Second))
		}
		return left
	}
	if left := extend(uuid.New(), c.Worker, 100); left != nil {
		t.Errorf("another tenant renewed it for %v", left)
	}
	if left := extend(w.tenant, uuid.New(), 100); left != nil {
		t.Errorf("an unknown id was renewed for %v", left)
	}
	for _, x := range []struct {
		rule    string
		seconds int32
		want    time.Duration
	}{
		{"the seconds count from now", 100, 100 * time.Second},
		{"a shorter one does not shorten", 20, 100 * time.Second},
		{"none means the queue's lease time when that is longer than a minute", 0, 300 * time.Second},
	} {
		if left := extend(w.tenant, c.Worker, x.seconds); !slices.Equal(left, []time.Duration{x.want, x.want}) {
			t.Errorf("%s: renewed for %v, want %s twice", x.rule, left, x.want)
		}
	}
	w.exec("UPDATE queen.queues SET lease_time = 5")
	w.exec("UPDATE queen.log_consumers SET lease_expires_at = clock_timestamp() + interval '1 s' WHERE worker_id = $1", c.Worker)
	if left := extend(w.tenant, c.Worker, 0); !slices.Equal(left, []time.Duration{time.Minute, time.Minute}) {
		t.Errorf("none means at least a minute: renewed for %v", left)
	}
	w.exec("UPDATE queen.log_consumers SET lease_expires_at = now() - interval '1 s' WHERE partition_id = $1", a.id)
	if left := extend(w.tenant, c.Worker, 120); !slices.Equal(left, []time.Duration{2 * time.Minute}) {
		t.Errorf("an expired lease is not revived: renewed for %v", left)
	}
	if at := *w.cursor(other, wire.QueueModeGroup).Expires; !at.Equal(untouched) {
		t.Error("another lease was renewed")
	}
	w.ack(w.group(b, c.Worker.String(), known(1, wire.AckCompleted)))
	if left := extend(w.tenant, c.Worker, 120); left != nil {
		t.Errorf("after the end of the batch it was renewed for %v", left)
	}
}

// Acks with known offsets take a fast path with its own check of the lease, so both forms of item are tried.
func TestAnEndedLeaseCannotAcknowledge(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for form, item := range map[string]func(int64, wire.AckStatus) AckItem{"by offset": known, "by id": said} {
		l := w.lane(form)
		w.push(l, 2)
		ended, _ := w.lease(l, 2)
		wantRefused := func(when string) {
			t.Helper()
			before := w.cursor(l, wire.QueueModeGroup).String()
			got := w.ack(w.group(l, ended, item(1, wire.AckCompleted)))[0].Items[0]
			if got.Success || got.Error != AckStaleLease {
				t.Errorf("ack %s, %s: %+v, want %q", form, when, got, AckStaleLease)
			}
			if after := w.cursor(l, wire.QueueModeGroup).String(); after != before {
				t.Fatalf("ack %s, %s: the cursor changed from %s to %s", form, when, before, after)
			}
		}
		w.expire()
		wantRefused("after expiry")
		current, _ := w.lease(l, 2)
		wantRefused("after redelivery")
		if v := w.ack(w.group(l, current, item(1, wire.AckCompleted)))[0]; !v.Items[0].Success || v.Committed != 1 {
			t.Errorf("ack %s with the current lease: %+v", form, v)
		}
	}
}
