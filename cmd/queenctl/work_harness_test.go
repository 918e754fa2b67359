package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
)

// workTest is a cluster with the queue "jobs", and a folder in which its workers run.
type workTest struct {
	*cli
	sdk      *client.Client
	dir      string
	patience time.Duration // of each wait; 0 means testkit.Patience
}

// newWorkTest configures the queue with the flags of queues configure. Retries come almost at once, unless the flags say otherwise.
func newWorkTest(t *testing.T, queueFlags ...string) *workTest {
	t.Helper()
	w := &workTest{cli: newCLI(t), dir: t.TempDir()}
	w.ok(slices.Concat([]string{"queues", "configure", "jobs", "--retry-backoff", "10ms"}, queueFlags)...)
	var err error
	if w.sdk, err = w.app(nil, nil, nil).data(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.sdk.Close)
	return w
}

// push pushes a job for each id, with the id as its payload.
func (w *workTest) push(ids ...string) {
	w.t.Helper()
	for _, id := range ids {
		w.pushItem(client.Item{TransactionID: id, Payload: id})
	}
}

func (w *workTest) pushItem(item client.Item) {
	w.t.Helper()
	item.Queue = "jobs"
	if _, err := w.sdk.PushAll(w.t.Context(), item); err != nil {
		w.t.Fatal(err)
	}
}

func (w *workTest) await(what string, ok func() bool) {
	w.t.Helper()
	testkit.Eventually(w.t, cmp.Or(w.patience, testkit.Patience), what, ok)
}

func (w *workTest) jobs(state string) client.JobPage {
	w.t.Helper()
	page, err := w.sdk.Jobs(w.t.Context(), client.JobFilter{Queue: "jobs", State: state}, "")
	if err != nil {
		w.t.Fatal(err)
	}
	return page
}

// awaitJob waits until a job is in the state.
func (w *workTest) awaitJob(id, state string) (job client.ListedJob) {
	w.t.Helper()
	w.await(id+" to be "+state, func() bool {
		jobs := w.jobs(state).Jobs
		i := slices.IndexFunc(jobs, func(j client.ListedJob) bool { return j.TransactionID == id })
		if i >= 0 {
			job = jobs[i]
		}
		return i >= 0
	})
	return job
}

// awaitDead waits for a dead letter, and checks and returns its error.
func (w *workTest) awaitDead(id, wantError string) string {
	w.t.Helper()
	text := *w.awaitJob(id, "dead").LastError
	if !strings.Contains(text, wantError) {
		w.t.Errorf("%s: the error is %q, want %q in it", id, text, wantError)
	}
	return text
}

// awaitFinished waits until no job is left, and checks the number of dead letters.
func (w *workTest) awaitFinished(dead int64) {
	w.t.Helper()
	w.await("all jobs to finish", func() bool {
		counts := w.jobs("dead").Counts
		return counts.Waiting+counts.Running+counts.Retrying == 0
	})
	page := w.jobs("dead") // again, because a job that has just died can be missing from all counts of one page
	if page.Counts.Dead != dead {
		text, _ := json.Marshal(page.Jobs)
		w.t.Errorf("want %d dead letters, got %s", dead, text)
	}
}

// checkReleased requires that a job is neither running nor finished, and has used no retry.
func (w *workTest) checkReleased(id string) {
	w.t.Helper()
	if counts := w.jobs("running").Counts; counts.Running+counts.Dead > 0 {
		w.t.Fatalf("want %s released, got %+v", id, counts)
	}
	if job := w.awaitJob(id, "retrying"); job.Failures > 0 {
		w.t.Errorf("%s has %d failures", id, job.Failures)
	}
}

// read returns a file of the folder, or "" if it does not exist yet.
func (w *workTest) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(w.dir, name))
	return string(text)
}

func (w *workTest) write(name, text string) {
	w.t.Helper()
	if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o700); err != nil {
		w.t.Fatal(err)
	}
}

func (w *workTest) awaitFile(name, want string) {
	w.t.Helper()
	w.await(want+" in "+name, func() bool { return strings.Contains(w.read(name), want) })
}

// process is a program in a process group of its own, as a terminal would start it.
type process struct {
	w      *workTest
	cmd    *exec.Cmd
	output string // the name of the file with its standard output and error
	exited chan struct{}
}

func (w *workTest) start(program string, args ...string) *process {
	w.t.Helper()
	out, err := os.CreateTemp(w.dir, "output")
	if err != nil {
		w.t.Fatal(err)
	}
	defer out.Close()
	p := &process{w, exec.Command(program, args...), filepath.Base(out.Name()), make(chan struct{})}
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = w.dir, out, out
	p.cmd.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "QUEENCTL_") }), runMain+"=1")
	for name, value := range w.env {
		p.cmd.Env = append(p.cmd.Env, name+"="+value)
	}
	p.cmd.SysProcAttr = testkit.StopWithParent(syscall.SIGKILL)
	p.cmd.SysProcAttr.Setpgid = true
	if err := p.cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	go func() {
		_ = p.cmd.Wait() // tests read ProcessState
		close(p.exited)
	}()
	w.t.Cleanup(func() {
		if p.running() {
			p.signal(syscall.SIGKILL)
		}
		if <-p.exited; w.t.Failed() {
			text := w.read(p.output)
			w.t.Logf("output of %s:\n%s", program, text[max(0, len(text)-4000):])
		}
	})
	return p
}

func queenctlPath(t *testing.T) string {
	t.Helper()
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// work starts queenctl work on the queue.
func (w *workTest) work(args ...string) *process {
	w.t.Helper()
	return w.start(queenctlPath(w.t), append([]string{"work", "jobs"}, args...)...)
}

// workScript starts a worker whose command is a shell script, which has the job's id in $id.
func (w *workTest) workScript(script string, flags ...string) *process {
	w.t.Helper()
	return w.work(append(flags, "--", "sh", "-c", "id=$QUEENCTL_JOB_ID\n"+script)...)
}

// signal signals the whole group, as Ctrl-C does.
func (p *process) signal(s syscall.Signal) { _ = syscall.Kill(-p.cmd.Process.Pid, s) }

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

func (p *process) awaitOutput(want string) {
	p.w.t.Helper()
	p.w.awaitFile(p.output, want)
}

// checkOutput requires that the output so far has a text n times.
func (p *process) checkOutput(text string, n int) {
	p.w.t.Helper()
	if got := strings.Count(p.w.read(p.output), text); got != n {
		p.w.t.Errorf("the output has %q %d times, want %d", text, got, n)
	}
}

func (p *process) awaitExit(status int) {
	p.w.t.Helper()
	p.w.await("the process to exit", func() bool { return !p.running() })
	if p.cmd.ProcessState.ExitCode() != status {
		p.w.t.Errorf("got %s, want status %d", p.cmd.ProcessState, status)
	}
}

// watchMemory returns a check that an idle worker has since grown by less than the 100 MB that a flooding handler prints.
func (p *process) watchMemory() (check func()) {
	peak := func() (kib int) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
		_, text, _ := strings.Cut(string(status), "VmHWM:")
		if _, err := fmt.Sscan(text, &kib); err != nil {
			p.w.t.Errorf("read the worker's peak memory: %v", err)
		}
		return kib
	}
	p.awaitOutput("taking jobs")
	before := peak()
	return func() {
		if growth := peak() - before; growth > 80_000 {
			p.w.t.Errorf("the worker has grown by %d KiB", growth)
		}
	}
}

// serve runs an HTTP server until the test ends.
func (w *workTest) serve(addr string, h http.HandlerFunc) (*http.Server, net.Listener) {
	w.t.Helper()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		w.t.Fatal(err)
	}
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(ln) }()
	w.t.Cleanup(func() { server.Close() })
	return server, ln
}

// gateway returns the cluster's address and key, and a handler that forwards requests there.
func (w *workTest) gateway() (target, http.HandlerFunc) {
	w.t.Helper()
	cluster, err := w.app(nil, nil, nil).target()
	if err != nil {
		w.t.Fatal(err)
	}
	return cluster, proxyTo(w.t, cluster.URL).ServeHTTP
}

// workEndpoint starts an endpoint, and a worker that posts to it.
func (w *workTest) workEndpoint(h http.HandlerFunc, flags ...string) *process {
	w.t.Helper()
	_, ln := w.serve("127.0.0.1:0", h)
	return w.work(append(flags, "--post", "http://"+ln.Addr().String()+"/jobs")...)
}
