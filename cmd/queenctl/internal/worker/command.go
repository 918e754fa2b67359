package worker

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/queengate/queengate/client"
)

const (
	exitReject = 65 // EX_DATAERR of sysexits.h
	exitLater  = 75 // EX_TEMPFAIL
	laterDelay = 30 * time.Second

	// killAfter is the time from SIGTERM to SIGKILL. It is short, because after a lost lease another worker may have the job.
	killAfter = 2 * time.Second
)

type command struct {
	args, env      []string
	stdout, stderr io.Writer
	tieToWorker    func(leader *os.Process) (cancel func()) // killGroupWithWorker, except in tests
}

// heldReader blocks until release is closed.
type heldReader struct {
	from    io.Reader
	release chan struct{}
}

func (r heldReader) Read(p []byte) (int, error) {
	<-r.release
	return r.from.Read(p)
}

// WriteTo keeps io.Copy from splitting the payload, which would break a command that reads only once.
func (r heldReader) WriteTo(w io.Writer) (int64, error) {
	<-r.release
	return io.Copy(w, r.from)
}

// NewCommand returns a Handler that starts a process for each job. The writers must be safe for concurrent use.
func NewCommand(args []string, stdout, stderr io.Writer) Handler {
	// The worker's own trace context does not belong to its jobs.
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "TRACEPARENT=") || strings.HasPrefix(v, "TRACESTATE=")
	})
	return &command{args, env, stdout, stderr, killGroupWithWorker}
}

func (c *command) await(_ context.Context, cause error) error {
	if cause == nil {
		_, cause = exec.LookPath(c.args[0])
	}
	if cause != nil {
		return fmt.Errorf("cannot start the command: %w", cause)
	}
	return nil
}

func (c *command) run(ctx context.Context, m *client.Message, pause func(error)) error {
	stdout, stderr := &output{to: c.stdout}, &output{to: c.stderr}
	payload := heldReader{from: bytes.NewReader(m.Data), release: make(chan struct{})}
	cmd := exec.Command(c.args[0], c.args[1:]...)
	cmd.Stdin, cmd.WaitDelay = payload, outputWait
	cmd.Env, cmd.SysProcAttr = slices.Clone(c.env), newProcessGroup()
	for _, f := range fieldsOf(m) {
		cmd.Env = append(cmd.Env, f.variable+"="+f.value)
	}

	// Linux sends the parent-death signal when the thread that has started a process ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := start(cmd, stdout, stderr); err != nil {
		pause(err)
		return errGiveBack
	}
	// The group exists only once the command runs. A child that it starts at once would survive a worker that is killed
	// before the next line, so it must not have the payload by then.
	defer c.tieToWorker(cmd.Process)()
	close(payload.release)
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	var err error
	select {
	case err = <-exited:
	case <-ctx.Done():
		// The exit status no longer counts: many programs exit with 0 after SIGTERM, although their work is unfinished.
		endGroup(cmd.Process)
		<-exited
		return failure(context.Cause(ctx), finish(stdout, stderr))
	}
	if cmd.ProcessState != nil && cmd.ProcessState.Success() {
		finish(stdout, stderr)
		return nil
	}
	endGroup(cmd.Process) // or its background processes would run beside the retry
	err = failure(err, finish(stdout, stderr))
	switch cmd.ProcessState.ExitCode() {
	case exitReject:
		return client.AsRejected(err)
	case exitLater:
		return client.Snooze(laterDelay)
	}
	return err
}

// endGroup stops a command's process group and waits until it is gone. The wait after SIGKILL is limited too, because a dead
// process stays in its group until it is reaped, which never happens in a container without an init process.
func endGroup(leader *os.Process) {
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		alive := signalGroup(leader, signal)
		for began := time.Now(); alive && time.Since(began) < killAfter; alive = signalGroup(leader, 0) {
			time.Sleep(10 * time.Millisecond)
		}
		if !alive {
			return
		}
	}
}
