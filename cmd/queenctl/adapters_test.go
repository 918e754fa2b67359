//go:build system && adapters

package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/wire"
)

var dueField = regexp.MustCompile(`"due":[\d.]+`)

// The framework's own backend and Queengate must both write scenarios.txt.
func TestAdaptersMatchTheFrameworksBackend(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		t.Run("own backend", func(t *testing.T) {
			a := install(t)
			a.runScenariosOnOwnBackend()
			a.checkJournal(a.read("scenarios.txt"))
		})
		t.Run("Queengate", func(t *testing.T) {
			a := install(t)
			a.startServer()
			a.command("scenarios").awaitExit(0)
			a.startWorker("default", "--concurrency", "1") // SQLite fails concurrent updates of a batch
			a.startWorker("mail")
			want := a.read("scenarios.txt")
			a.awaitLines(strings.Count(want, "\n"))
			dead := int64(0)
			if _, isRails := a.framework.(*rails); isRails {
				dead = 2 // exhausted and unhandled
			}
			a.awaitCounts("default", wire.JobCounts{Dead: dead})
			a.awaitCounts("mail", wire.JobCounts{})
			a.checkJournal(want)
		})
	})
}

func TestAdaptersRunABacklogThroughADeploymentAndAnOutage(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		var limited atomic.Bool
		a.setFault(func(rw http.ResponseWriter, r *http.Request, forward http.HandlerFunc) {
			forward(rw, r)
			limited.CompareAndSwap(false, rw.Header().Get("Retry-After") != "")
		})
		// A loaded machine cannot reach the plan's own rate.
		a.ok("clusters", "update", a.cluster, "--limit", "max_msgs_per_sec=1", "--limit", "msgs_burst=1")
		a.startServer()
		producer := a.command("backlog")
		a.await("the rate limit to refuse a push", limited.Load)
		a.ok("clusters", "update", a.cluster, "--limit", "max_msgs_per_sec=inherit", "--limit", "msgs_burst=inherit")
		a.startWorker("default")

		a.awaitLines(50)
		a.deploy()
		a.awaitLines(200)
		a.stopServer()
		if len(a.journal()) >= 500 {
			t.Fatal("the backlog was finished before the outage")
		}
		time.Sleep(40 * time.Second) // the outage
		for _, job := range a.list("default", "retrying").Jobs {
			if job.Failures > 1 {
				t.Errorf("the outage has failed a job %d times", job.Failures)
			}
		}
		a.startServer()
		a.awaitLines(502)
		producer.awaitExit(0)

		var want []string
		for attempt := 1; attempt <= 3; attempt++ {
			want = append(want, fmt.Sprintf("failing: attempt %d on default: throw\n", attempt))
		}
		if _, isRails := a.framework.(*rails); isRails {
			a.awaitCounts("default", wire.JobCounts{Dead: 1})
			a.checkError("dead", "Declined: card declined")
		} else {
			a.awaitCounts("default", wire.JobCounts{})
			want = append(want, "failing: failed with RuntimeException\n")
			a.command("sql", "SELECT count(*) AS n, substr(exception, 1, 31) AS e FROM failed_jobs").
				awaitOutput(`{"n":1,"e":"RuntimeException: card declined"}`)
		}
		var jobs []string
		for n := 1; n < 500; n++ {
			jobs = append(jobs, fmt.Sprint("job ", n))
		}
		for _, job := range slices.Sorted(slices.Values(jobs)) {
			want = append(want, job+": attempt 1 on default: ok\n")
		}
		a.checkJournal(strings.Join(want, ""))
	})
}

// checkError waits for a job with an error, and checks it.
func (a *application) checkError(state, want string) {
	a.t.Helper()
	var text string
	a.await("a job's error", func() bool {
		if lastError := a.awaitJobIn(state).LastError; lastError != nil {
			text = *lastError
		}
		return text != ""
	})
	if !strings.Contains(text, want) {
		a.t.Errorf("the error is %q, want %q in it", text, want)
	}
}

func TestAdaptersFinishARunningJobInADeployment(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		a.startServer()
		a.enqueue("slow", "outlast a deployment")
		a.startWorker("default")
		a.awaitLines(1)
		a.deploy()
		a.awaitCounts("default", wire.JobCounts{})
		a.checkJournal("slow: attempt 1 on default: outlast a deployment\nslow: finished\n")
	})
}

func TestAdaptersFinishARunningJobWhenItsWorkerIsReplaced(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		a.startServer()
		a.enqueue("slow", "wait for the test")
		stopping := a.startWorker("default")
		a.awaitLines(1)
		stopping.signal(syscall.SIGTERM)
		a.startWorker("default")
		select {
		case <-stopping.exited:
			t.Error("the worker exited while its job was running")
		case <-time.After(35 * time.Second): // the job outlasts a lease, and the stop timeout of a command
		}
		a.write("proceed", "")
		stopping.awaitExit(0)
		a.awaitCounts("default", wire.JobCounts{})
		a.checkJournal("slow: attempt 1 on default: wait for the test\nslow: finished\n")
	})
}

func TestAdaptersStoreARepeatedPushOnce(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		for _, delay := range []string{"0", "3600"} {
			var mu sync.Mutex
			var arrivals []time.Time
			a.setFault(func(rw http.ResponseWriter, r *http.Request, forward http.HandlerFunc) {
				mu.Lock()
				defer mu.Unlock()
				arrivals = append(arrivals, time.Now())
				switch len(arrivals) {
				case 1:
					rw.Header().Set("Retry-After", "2")
					rw.WriteHeader(http.StatusTooManyRequests)
				case 2:
					if waited := arrivals[1].Sub(arrivals[0]); waited < 2*time.Second {
						t.Errorf("waited only %s after a 429", waited)
					}
					http.Error(rw, "<html>Bad Gateway</html>", http.StatusBadGateway)
				case 3:
					_, _ = io.WriteString(rw, `[{"status": "failed"}]`)
				case 4:
					_, _ = io.WriteString(rw, "<html>Welcome</html>")
				case 5:
					forward(httptest.NewRecorder(), r)
					panic(http.ErrAbortHandler) // the response is lost
				case 6:
					forward(httptest.NewRecorder(), r)
					<-r.Context().Done() // the push times out
				default:
					forward(rw, r)
				}
			})
			a.enqueue("repeated", "ok", delay)
			mu.Lock()
			if len(arrivals) != 7 {
				t.Errorf("delay %s: got %d requests, want 7", delay, len(arrivals))
			}
			mu.Unlock()
		}
		a.awaitCounts("default", wire.JobCounts{Waiting: 1, Delayed: 1})
	})
}

func TestAdaptersPushWithATokenFromAFile(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		sign, dir := a.trustProvider("admin"), t.TempDir()
		a.env["JOBS_KEY_FILE"], a.env["JOBS_CLUSTER"] = project(t, dir, sign(-time.Hour)), a.cluster
		refused := a.command("enqueue", "expired")
		refused.awaitOutput("(reason: expired)")
		a.setFault(func(rw http.ResponseWriter, r *http.Request, forward http.HandlerFunc) {
			project(t, dir, "\ufeff"+sign(time.Hour)+"\n")
			forward(rw, r)
		})
		a.enqueue("renewed")
		a.awaitCounts("default", wire.JobCounts{Waiting: 1})
	})
}

func TestAdaptersNameTheLimitOfARefusal(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		refused := func(want string, args ...string) {
			t.Helper()
			p := a.command(append([]string{"enqueue", "refused", "ok"}, args...)...)
			p.awaitExit(1)
			if output := a.read(p.output); !contains(output, want) {
				t.Errorf("want %q in:\n%s", want, output)
			}
		}
		refused(strings.TrimSuffix(a.block("cannot push to default"), " ...\n"), "0", "300000")
		refused("413 payload_too_large (limit: payload)", "60", "300000")

		a.setFault(func(rw http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			rw.Header().Set("Retry-After", "100")
			http.Error(rw, `{"error": "used up", "code": "rate_limited", "limit": {"name": "msgs"}}`, http.StatusTooManyRequests)
		})
		refused("429 rate_limited (limit: msgs): used up")

		a.setFault(func(rw http.ResponseWriter, r *http.Request, forward http.HandlerFunc) {
			r.Header.Set("Authorization", "Bearer wrong")
			forward(rw, r)
		})
		refused("cannot push to default: 401")
		a.awaitCounts("default", wire.JobCounts{})
	})
}

func TestAdaptersCheckTheSecret(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		a.startServer()
		a.enqueue("guarded")
		job := a.awaitJobIn("waiting")
		checkRefused := func(secrets ...string) {
			t.Helper()
			for _, secret := range secrets {
				if status := a.post(secret, job.TransactionID, job.Data); status != http.StatusForbidden {
					t.Errorf("with the secret %q: got %d", secret, status)
				}
			}
		}
		checkRefused("", "wrong", a.secret()[:8], a.secret()+"0")
		if status := a.post(a.secret(), "foreign", []byte(`{"name": "Ann"}`)); status != http.StatusUnprocessableEntity {
			t.Errorf("a payload that is no job got %d", status)
		}

		// A worker with the wrong secret fails the delivery, but the framework counts no attempt.
		headers := a.read("headers.txt")
		a.write("headers.txt", "X-Jobs-Secret: outdated\n")
		// The retry is due just as the stopping worker aborts its poll, so it can be left leased.
		worker := a.startWorker("default", "--lease", "5s")
		a.checkError("retrying", "X-Jobs-Secret does not match")
		worker.signal(syscall.SIGTERM)
		worker.awaitExit(0)
		a.checkJournal("")
		a.write("headers.txt", headers)
		a.startWorker("default")
		a.awaitCounts("default", wire.JobCounts{})

		a.stopServer()
		a.unsetSecret()
		a.startServer()
		checkRefused("", a.secret())
		a.checkJournal("guarded: attempt 1 on default: ok\n")
	})
}

func TestAdaptersStoreOneRetryOfAJobThatIsDeliveredTwice(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		a.startServer()
		a.enqueue("twice", "release for an hour,ok")
		job := a.awaitJobIn("waiting")
		if status := a.post(a.secret(), job.TransactionID, job.Data); status != http.StatusNoContent {
			t.Fatalf("got %d", status)
		}
		a.startWorker("default")
		a.awaitCounts("default", wire.JobCounts{Delayed: 1})
		a.runNow(job.TransactionID + "~1")
		a.awaitCounts("default", wire.JobCounts{})
		a.checkJournal(strings.Repeat("twice: attempt 1 on default: release for an hour\n", 2) + "twice: attempt 2 on default: ok\n")
	})
}

func (a *application) runNow(id string) {
	a.t.Helper()
	if _, err := a.sdk.RetryJob(a.t.Context(), "default", wire.JobRef{TransactionID: id}); err != nil {
		a.t.Fatal(err)
	}
}

func TestAdaptersKeepAJobWhoseRetryIsRefused(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		a.startServer()
		a.enqueue("kept", "release for an hour,release for an hour,release for an hour,release for an hour")
		a.setFault(func(rw http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			http.Error(rw, `{"error": "too many", "code": "timers_quota_exceeded", "limit": {"name": "timers"}}`, http.StatusForbidden)
		})
		a.startWorker("default")
		a.checkError("retrying", "(limit: timers)")
		a.fault.Store(nil)
		a.awaitCounts("default", wire.JobCounts{Delayed: 1})

		want := "attempt 2" // Laravel counts the run whose retry was refused
		if _, isRails := a.framework.(*rails); isRails {
			want = "attempt 1"
		}
		if second := a.journal()[1]; !strings.Contains(second, want) {
			t.Errorf("the second run was %q, want %s", second, want)
		}
	})
}

func TestAdaptersDelayAJobBeyondThePlansHorizon(t *testing.T) {
	forBothFrameworks(t, func(t *testing.T, install func(*testing.T) *application) {
		a := install(t)
		a.startServer()
		a.startWorker("default")
		const day = 24 * time.Hour
		a.enqueue("next month", "ok", strconv.Itoa(int(30*day/time.Second)))
		first := a.awaitJobIn("delayed")

		// The end of the first delay starts the second.
		a.runNow(first.TransactionID)
		a.await("the second delay", func() bool { return a.awaitJobIn("delayed").TransactionID == first.TransactionID+"~1" })
		second := a.awaitJobIn("delayed")
		if second.DeliverAt.Before(time.Now().Add(5 * day)) {
			t.Errorf("the second delay ends at %s", second.DeliverAt)
		}
		a.checkJournal("")

		// The same job, two seconds before its time.
		due := time.Now().Unix() + 2
		body := dueField.ReplaceAll(second.Data, fmt.Appendf(nil, `"due":%d`, due))
		if status := a.post(a.secret(), "last", body); status != http.StatusNoContent {
			t.Fatalf("got %d", status)
		}
		a.checkJournal("next month: attempt 1 on default: ok\n")
		if time.Now().Unix() < due {
			t.Error("the job ran early")
		}
	})
}
