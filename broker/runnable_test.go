package broker

import "testing"

func (w *world) wantRunnable(state, group string, want int) {
	w.t.Helper()
	depth := w.do("GET", "/api/v1/resources/queues/q/depth?limit=1&group="+group, "").want(w.t, 200)
	if got := decode[struct{ Runnable int }](w.t, depth).Runnable; got != want {
		w.t.Errorf("%s: runnable is %d, want %d: %s", state, got, want, depth.body)
	}
}

// ageMessages makes the stored messages two hours older.
func (w *world) ageMessages() {
	w.t.Helper()
	w.sql(`UPDATE queen.log_segments SET created_at = created_at - interval '2 h';
		UPDATE queen.log_partitions SET oldest_live_at = oldest_live_at - interval '2 h'`)
}

func TestAnOrderedPartitionHasAtMostOneRunnableJob(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.configure(`{"queue":"q"}`)
	w.wantRunnable("empty", "", 0)
	w.pushNumbered("a", 3)
	w.pushNumbered("b", 1)
	w.wantRunnable("never polled", "", 2)
	w.wantRunnable("unknown group", "unknown", 2)

	first := only(t, w.pop("q/partition/a?batch=1"))
	last := only(t, w.pop("q/partition/b?batch=1"))
	w.wantRunnable("running", "", 2)
	w.mustSucceed("/api/v1/ack", ackJSON(first, `"status":"retry",`+inAnHour))
	w.wantRunnable("one partition waits for a retry", "", 1)
	w.ack("completed", "", last)
	w.wantRunnable("the other is finished", "", 0)
	w.sql(`UPDATE queen.log_consumers SET retry_at = now()`)
	w.wantRunnable("the retry is due", "", 1)
}

func TestRunnableJobsOfAnUnorderedQueue(t *testing.T) {
	t.Parallel()
	w := serveTimers(t, setup(t, nil).pool, nil)
	w.unordered()
	w.pushNumbered("Default", 10)
	w.schedule(delayedPush("delayed", inAnHour))
	w.wantRunnable("never polled", "", 10)
	first, second := w.job(""), w.job("")
	w.wantRunnable("two running", "", 10)
	w.mustSucceed("/api/v1/ack", ackJSON(first, `"status":"retry",`+inAnHour))
	w.wantRunnable("one waits for a retry", "", 9)

	w.unordered(`"maxLeases":3`, `"maxBatch":2`)
	w.wantRunnable("two more leases of two jobs", "", 5)
	w.unordered(`"maxLeases":1`, `"maxBatch":1`)
	w.wantRunnable("at maxLeases", "", 1)
	w.unordered(`"maxLeases":0`)

	third := w.job("")
	w.mustSucceed("/api/v1/ack", ackJSON(second, `"status":"retry","holdPartition":true,`+inAnHour))
	w.wantRunnable("one running during a hold", "", 1)
	w.ack("completed", "", third)
	w.wantRunnable("none running during a hold", "", 0)

	w.sql(`UPDATE queen.log_consumers SET retry_at = NULL`)
	w.job("")
	w.makeSpansDue()
	w.wantRunnable("retries are due, and a lease has expired", "", 9)
}

func TestARateLimitCapsRunnableJobs(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"rateLimit":"2/h"`)
	w.pushNumbered("Default", 10)
	w.wantRunnable("unused", "", 2)
	first, second := w.job(""), w.job("")
	w.wantRunnable("two running", "", 4)
	w.ack("completed", "", first, second)
	w.wantRunnable("used up", "", 2)
}

func TestAnExpiredLeaseIsRunnableBesideALaterRetry(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	w.pushNumbered("Default", 2)
	w.mustSucceed("/api/v1/ack", ackJSON(w.job(""), `"status":"retry",`+inAnHour))
	w.job("")
	w.wantRunnable("one running", "", 1)
	w.sql(`UPDATE queen.log_spans SET due = now() WHERE lease IS NOT NULL; UPDATE queen.log_consumers SET next_expiry = now()`)
	w.wantRunnable("its lease has expired, so the retry counts too", "", 2)
}

func TestADelayHoldsBackOnlyUndeliveredJobs(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered(`"delayedProcessing":3600`)
	w.one("q", "old")
	w.ageMessages()
	w.one("q", "new")
	w.job("")
	w.wantRunnable("the old job is running", "", 1)
	w.makeSpansDue()
	w.wantRunnable("its lease has expired", "", 1)
	w.ack("completed", "", w.job(""))
	w.wantRunnable("only the new job is left", "", 0)
}

func TestJobsAreNotRunnableDuringAQueuesDelayOrWindow(t *testing.T) {
	t.Parallel()
	for options, want := range map[string]struct{ whenFull, whenOld int }{
		`"delayedProcessing":3600`:                  {0, 1},
		`"delayedProcessing":3600,"unordered":true`: {0, 6},
		`"windowBuffer":3600`:                       {1, 1},
		`"windowBuffer":3600,"unordered":true`:      {5, 6},
	} {
		t.Run(options, func(t *testing.T) {
			t.Parallel()
			w := setup(t, func(c *Config) { c.WindowFull = 5 })
			w.configure(`{"queue":"q","options":{` + options + `}}`)
			w.pushNumbered("Default", 4)
			w.wantRunnable("new", "", 0)
			w.one("q", "fifth")
			w.wantRunnable("a full window", "", want.whenFull)
			w.ageMessages()
			w.one("q", "new")
			w.wantRunnable("five old jobs and a new one", "", want.whenOld)
		})
	}
}

func TestAPausedGroupHasNoRunnableJobs(t *testing.T) {
	t.Parallel()
	w := setup(t, nil)
	w.unordered()
	w.pop("q?consumerGroup=slow&subscriptionMode=all&wait=false")
	w.pushNumbered("Default", 3)
	w.ack("completed", "fast", w.job("&consumerGroup=fast&subscriptionMode=all"))
	w.setPaused("slow", "pause").want(t, 200)
	w.wantRunnable("paused", "slow", 0)
	w.wantRunnable("beside a paused group", "fast", 2)
	w.wantRunnable("several groups count the slowest one's backlog", "", 3)
	w.setPaused("slow", "resume").want(t, 200)
	w.wantRunnable("resumed", "slow", 3)
}
