package main

import (
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

const (
	exactPayload = `{"b":9007199254740993,"a":"<é>\u00e9","n":1.0}`
	awkwardID    = `$(touch x) a+b/100% é`
	validParent  = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
)

// pushAwkwardJobs pushes a job with text that needs care everywhere, and then one with an invalid traceparent.
func (w *workTest) pushAwkwardJobs() {
	w.t.Helper()
	headers := &client.Headers{"ld_preload": "a\n\x00<é", "traceparent": validParent}
	w.pushItem(client.Item{Partition: "p 1", TransactionID: awkwardID, Payload: json.RawMessage(exactPayload), Headers: headers})
	w.pushItem(client.Item{Partition: "p 1", TransactionID: "invalid", Headers: &client.Headers{"traceparent": validParent + "\n"}})
	w.pushItem(client.Item{Partition: "p 1", TransactionID: "bare"})
}

// awkwardJobsSeen has a line for each of those jobs: id, queue, partition, attempt, failures, last attempt, headers,
// traceparent and payload.
const awkwardJobsSeen = awkwardID + `|jobs|p 1|1|0|false|{"ld_preload":"a\n\u0000<é","traceparent":"` + validParent + `"}|` +
	validParent + `|` + exactPayload + `
invalid|jobs|p 1|1|0|false|{"traceparent":"` + validParent + `\n"}||null
bare|jobs|p 1|1|0|false|{}||null
`

func TestWorkCommandGetsItsJob(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t)
	w.env["TRACEPARENT"] = "of the worker"
	w.pushAwkwardJobs()
	w.write("job.sh", `printf '%s|' "$QUEENCTL_JOB_ID" "$QUEENCTL_JOB_QUEUE" "$QUEENCTL_JOB_PARTITION" "$QUEENCTL_JOB_ATTEMPT" \
			"$QUEENCTL_JOB_FAILURES" "$QUEENCTL_JOB_LAST_ATTEMPT" "$QUEENCTL_JOB_HEADERS" "$TRACEPARENT" >> seen
		cat >> seen; echo >> seen
		echo "arguments: $# $*"; echo "to stderr" >&2`)
	p := w.work("--", "sh", "job.sh", "--json", "$HOME *")
	w.awaitFinished(0)
	if got := w.read("seen"); got != awkwardJobsSeen {
		t.Errorf("got:\n%swant:\n%s", got, awkwardJobsSeen)
	}
	p.awaitOutput("arguments: 2 --json $HOME *\n")
	p.awaitOutput("to stderr\n")
}

func TestWorkCommandsOutliveTheReaderOfTheirOutput(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.start("sh", "-c", `"$0" work jobs -- sh -ec 'echo out; echo error >&2' 2>&1 | { exec <&-; echo yes > closed; }`, queenctlPath(t))
	w.awaitFile("closed", "yes")
	w.push("a", "b")
	w.awaitFinished(0)
}

func TestWorkCommandResults(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "1")
	began := time.Now()
	p := w.workScript(`echo $id >> runs
		case $id in
		reject) echo "no such image" >&2; exit 65;;
		later) exit 75;;
		fail) printf 'disk \000\377full\n' >&2; exit 3;;
		signal) kill -KILL $$;;
		stack) echo noise; { echo "card declined"; seq 5000; } >&2; exit 65;;
		whole) seq 400 >&2; exit 65;;
		stdout) echo "Fatal error"; echo >&2; exit 65;;
		flood) head -c 100000000 /dev/zero >&2; echo "last words" >&2; exit 65;;
		esac`, "--concurrency", "2")
	defer p.watchMemory()()
	w.push("reject", "later", "fail", "signal", "stack", "whole", "stdout", "flood")
	w.pushItem(client.Item{TransactionID: "unread", Payload: strings.Repeat("x", 200<<10)})
	w.awaitDead("reject", "exit status 65: no such image")
	w.awaitDead("fail", "exit status 3: disk \uFFFDfull")
	w.awaitDead("signal", "signal: killed")
	w.awaitDead("stdout", "exit status 65: Fatal error")
	if text := w.awaitDead("stack", "exit status 65: card declined\n1\n"); !strings.HasSuffix(text, "\n4999\n5000") || len(text) > 2100 {
		t.Errorf("want the first and the last KiB, got %q", text)
	}
	if text := w.awaitDead("whole", "exit status 65: 1\n2\n"); strings.Count(text, "\n") != 399 {
		t.Errorf("want all 400 lines, got %q", text)
	}
	w.awaitDead("flood", "last words")
	if job := w.awaitJob("later", "retrying"); job.Failures != 0 || job.RetryAt == nil || job.RetryAt.Before(began.Add(30*time.Second)) {
		t.Errorf("after status 75: %+v", job.JobState)
	}
	w.await("the last job", func() bool { return *w.jobs("running").Counts == wire.JobCounts{Retrying: 1, Dead: 7} })
	for id, want := range map[string]int{"reject": 1, "later": 1, "fail": 2, "signal": 2, "unread": 1} {
		if got := strings.Count(w.read("runs"), id); got != want {
			t.Errorf("%s ran %d times, want %d", id, got, want)
		}
	}
}

func TestWorkReleasesAJobWhoseCommandCannotStart(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--retry-limit", "0")
	w.write("job.sh", "#!/no/such/interpreter\n")
	w.push("a")
	p := w.work("--", "./job.sh")
	p.awaitExit(exitFailure)
	p.awaitOutput("queenctl: cannot start the command: fork/exec ./job.sh: no such file")
	w.checkReleased("a")
}

func TestWorkFinishesRunningJobsAfterASignal(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGQUIT} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			w := newWorkTest(t, "--retry-limit", "0")
			w.push("running", "next")
			p := w.workScript(`echo start $id >> runs; until [ -e go ]; do sleep 0.02; done; echo end $id >> runs`, "--stop-timeout", "1m")
			w.awaitFile("runs", "start")
			p.signal(signal)
			time.Sleep(10 * time.Millisecond)
			p.signal(signal) // as npm forwards it
			p.awaitOutput("stopping")
			w.write("go", "")
			p.awaitExit(0)
			got, counts := w.read("runs"), w.jobs("running").Counts
			if got != "start running\nend running\n" || counts.Waiting+counts.Retrying != 1 {
				t.Errorf("ran %q, and left %+v", got, counts)
			}
			w.checkReleased("next")
		})
	}
}

// stubborn is a script whose first run reads its payload and starts a child that ignores SIGTERM. Both hold a lock, so a later run
// can tell whether they are gone. The script itself exits with 0 on SIGTERM.
const stubborn = `cat > /dev/null
	exec 9>> lock
	flock -n 9 || { echo overlap >> runs; exit; }
	if [ -e started ]; then echo again $id >> runs; exit; fi
	trap 'echo TERM >> runs; exit 0' TERM
	(trap '' TERM; echo $id > started; exec sleep 600) > /dev/null 2>&1 &
	until [ -s started ]; do sleep 0.02; done
	`

func TestWorkEndsACommandBeforeItsJobRunsAgain(t *testing.T) {
	t.Parallel()
	begin := func(t *testing.T, then string, flags ...string) (*workTest, *process) {
		t.Helper()
		t.Parallel()
		w := newWorkTest(t, "--unordered")
		w.push("a")
		p := w.workScript(stubborn+then, flags...)
		w.awaitFile("started", "a")
		return w, p
	}
	finish := func(w *workTest, want string) {
		w.t.Helper()
		if w.awaitFinished(0); w.read("runs") != want {
			w.t.Errorf("got %q, want %q", w.read("runs"), want)
		}
	}
	t.Run("job timeout", func(t *testing.T) {
		w, p := begin(t, "wait", "--job-timeout", "3s", "--concurrency", "2")
		finish(w, "TERM\nagain a\n")
		p.awaitOutput("timed out after 3s")
	})
	t.Run("failure", func(t *testing.T) {
		w, _ := begin(t, "exit 1", "--concurrency", "2")
		finish(w, "again a\n")
	})
	t.Run("stop timeout", func(t *testing.T) {
		w, p := begin(t, "wait", "--stop-timeout", "100ms")
		w.workScript(stubborn).awaitOutput("taking jobs")
		p.signal(syscall.SIGTERM)
		p.awaitExit(0)
		if finish(w, "TERM\nagain a\n"); strings.Contains(w.read(p.output), "handler failed") {
			t.Error("the interrupted job has failed")
		}
	})
	t.Run("cancel", func(t *testing.T) {
		w, _ := begin(t, "wait", "--lease", "6s")
		w.push("b")
		w.ok("messages", "cancel", "jobs", "Default", "--id", "a", "--yes")
		finish(w, "TERM\nagain b\n")
	})
	t.Run("lost lease", func(t *testing.T) {
		w, p := begin(t, "wait", "--lease", "3s")
		p.signal(syscall.SIGSTOP)
		w.awaitJob("a", "retrying")
		p.signal(syscall.SIGCONT)
		finish(w, "TERM\nagain a\n")
	})
	t.Run("killed worker", func(t *testing.T) {
		w, p := begin(t, "wait", "--lease", "3s")
		p.signal(syscall.SIGKILL)
		w.workScript(stubborn)
		finish(w, "again a\n")
	})
}
