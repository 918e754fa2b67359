package broker

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/broker/janitor"
	"github.com/queengate/queengate/internal/testkit"
)

// passWindow moves the pushes, leases and waits of all queues into the past, by more than the default deduplication window.
func (w *world) passWindow() *world {
	w.t.Helper()
	w.sql(`UPDATE queen.log_segments SET created_at = created_at - interval '2 hours';
		UPDATE queen.log_partitions SET oldest_live_at = oldest_live_at - interval '2 hours',
			last_created_at = last_created_at - interval '2 hours';
		UPDATE queen.log_spans SET due = due - interval '2 hours';
		UPDATE queen.log_consumers SET created_at = created_at - interval '2 hours', retry_at = retry_at - interval '2 hours',
			lease_expires_at = lease_expires_at - interval '2 hours', next_expiry = next_expiry - interval '2 hours';
		UPDATE queen.group_registrations SET last_ack_at = NULL`)
	return w.purgeIDs()
}

const asAudit = "&subscriptionMode=all&consumerGroup=audit"

// In each case, the group workers has finished the job, and the group audit has not.
func TestASlowerGroupHoldsAnIDOnlyWhileItWorksOnTheJob(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	fail := func(w *world, more string) {
		m := w.job(asAudit)
		const ack = `{"transactionId":"x","partitionId":%q,"leaseId":%q,"consumerGroup":"audit","status":"failed"%s}`
		w.do("POST", "/api/v1/ack", fmt.Sprintf(ack, m.PartitionID, m.LeaseID, more)).want(w.t, 200)
	}
	pause := func(w *world) { w.do("POST", "/api/v1/consumer-groups/audit/queues/q/pause", "").want(w.t, 200) }
	nothing := func(*world) {}
	for name, c := range map[string]struct {
		early, late func(*world) // within the window, and after it
		want        string
	}{
		"has not started":       {nothing, nothing, "queued@1"},
		"is paused":             {pause, nothing, "queued@1"},
		"let its lease expire":  {func(w *world) { w.job(asAudit) }, nothing, "queued@1"},
		"failed it and stopped": {func(w *world) { fail(w, "") }, nothing, "queued@1"},
		"runs it":               {nothing, func(w *world) { w.job(asAudit) }, "duplicate@0"},
		"has just failed it":    {nothing, func(w *world) { fail(w, "") }, "duplicate@0"},
		"waits to retry it":     {func(w *world) { fail(w, `,"delayMs":86400000`) }, nothing, "duplicate@0"},
	} {
		t.Run(name, func(t *testing.T) {
			onEachKind(t, func(_ *testing.T, w *world) {
				w.wantRun("audit", "", "")
				w.wantPushed("x/finished", "queued@0")
				w.wantRun("workers", "", "x")
				c.early(w)
				w.wantPushed("x/finished", "duplicate@0")
				w.stop()
				w = w.passWindow()
				c.late(w)
				w.wantPushed("x/finished", c.want)
			})
		})
	}
}

func TestAStrayPopHoldsAnIDOnlyForTheWindow(t *testing.T) {
	onEachKind(t, func(_ *testing.T, w *world) {
		w.wantRun("", "", "")
		w.wantPushed("x/finished", "queued@0")
		w.wantRun("workers", "", "x")
		w.wantPushed("x/finished", "duplicate@0")
		w = w.passWindow()
		w.wantPushed("x/finished x/finished", "queued@1 duplicate@1")
		w.wantRun("workers", "", "x")
		w.wantRun("", "", "x x")
	})
}

func TestAnIDStaysHeldWhileNoGroupHasFinishedItsJob(t *testing.T) {
	onEachKind(t, func(_ *testing.T, w *world) {
		w.wantRun("audit", "", "")
		w.wantPushed("x/finished", "queued@0")
		w = w.passWindow()
		w.pop("q?subscriptionMode=new&consumerGroup=late") // it starts after the job
		w.wantPushed("x/finished", "duplicate@0")
		w.job(asWorkers)
		w = w.passWindow()
		w.wantPushed("x/finished", "duplicate@0")
	})
}

func TestWhatElseEndsTheHoldOnAnID(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	for name, end := range map[string]func(*world){
		"a dead letter": func(w *world) { w.ack("dlq", "audit", w.job(asAudit)) },
		"the group is deleted": func(w *world) {
			w.do("DELETE", "/api/v1/consumer-groups/audit/queues/q", "").want(w.t, 200)
		},
		"a seek to the end": func(w *world) {
			w.do("POST", "/api/v1/consumer-groups/audit/queues/q/seek", `{"toEnd":true}`).want(w.t, 200)
		},
	} {
		t.Run(name, func(t *testing.T) {
			onEachKind(t, func(_ *testing.T, w *world) {
				w.wantRun("audit", "", "")
				w.wantPushed("x/finished", "queued@0")
				w.wantRun("workers", "", "x")
				w.wantPushed("x/finished", "duplicate@0")
				end(w)
				w.wantPushed("x/finished", "queued@1")
			})
		})
	}
}

func TestRetentionEndsTheHoldOnAnID(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := setup(t, func(c *Config) { c.Janitor = janitor.Config{Interval: janitor.MinInterval} })
	w.do("POST", "/api/v1/configure", `{"queue":"q","options":{"retentionEnabled":true,"retentionSeconds":3600}}`).want(t, 200)
	w.wantPushed("x/finished y/started", "queued@0 queued@1")
	w.passWindow()
	testkit.Eventually(t, testkit.Patience, "the records are gone", func() bool {
		return w.number("SELECT count(*) FROM queen.held_ids") == 0
	})
	w.wantPushed("x/finished y/started", "queued@2 queued@3")
}

func TestADelayedJobHoldsItsIDUntilItIsCancelled(t *testing.T) {
	t.Parallel()
	w, _ := pairWithTimers(t)
	w.unordered()
	w.wantStatuses("scheduled", delayedPush("x", inAnHour+`,"dedupUntil":"finished"`))
	w.wantPushed("x/finished", "duplicate")
	w.act("cancel", `{"transactionId":"x"}`, 200, "delayed")
	w.wantPushed("x/finished", "queued@0")
}

func TestADelayedJobHoldsItsIDForAtMost90Days(t *testing.T) {
	t.Parallel()
	w, _ := pairWithTimers(t)
	inDays := func(days int64) string { return fmt.Sprintf(`"delayMs":%d,"dedupUntil":"finished"`, days*24*3600*1000) }
	w.wantStatuses("scheduled", delayedPush("x", inDays(89)))
	w.do("POST", "/api/v1/timers", "["+delayedPush("y", inDays(91))+"]").want(t, 403)
	w.wantPushed("x/finished y/finished", "duplicate queued@0")
}
