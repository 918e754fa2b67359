package embedpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"syscall"
	"time"
)

// process is a postmaster that we started.
type process struct {
	pid  int
	done chan struct{} // closed when it has ended
	err  error         // how; set before done is closed
}

// startProcess starts the program. Should this process die without stopping it, Linux sends it SIGINT: a fast
// shutdown. That signal is bound to the starting thread, so one goroutine keeps the thread and waits on it.
func startProcess(program string, args []string, a account, log *os.File) (*process, error) {
	p := &process{done: make(chan struct{})}
	started := make(chan error, 1)
	go func() {
		defer close(p.done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		// No context: it is stopped by a signal, never killed.
		cmd := a.command(context.Background(), program, args...)
		cmd.Stdout, cmd.Stderr = log, log
		stopWithParent(cmd.SysProcAttr)
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		p.pid = cmd.Process.Pid
		started <- nil
		if p.err = cmd.Wait(); p.err == nil {
			p.err = errors.New("exit status 0")
		}
	}()
	return p, <-started
}

// end stops the process: fast, and after the budget at once. It returns when the process is gone.
func (p *process) end(budget time.Duration) error {
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGQUIT} {
		select {
		case <-p.done:
			return nil
		default:
		}
		if err := syscall.Kill(p.pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
			return err
		}
		select {
		case <-p.done:
			return nil
		case <-time.After(budget):
		}
	}
	return fmt.Errorf("process %d does not end", p.pid)
}
