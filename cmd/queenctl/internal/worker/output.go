package worker

import (
	"io"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// outputWait is how long a background process may keep a command's pipes open after the command has exited.
	outputWait   = time.Second
	outputTick   = 10 * time.Millisecond
	maxPipeBytes = 1 << 20
)

// output passes a command's output on, and keeps its end. It has its own pipe, because exec.Cmd would discard what a slow reader
// has not taken within WaitDelay.
type output struct {
	to      io.Writer
	pipe    *os.File
	done    chan struct{}
	writing atomic.Bool
	written atomic.Int64
	tail    []byte
}

func start(cmd *exec.Cmd, stdout, stderr *output) error {
	for o, field := range map[*output]*io.Writer{stdout: &cmd.Stdout, stderr: &cmd.Stderr} {
		r, w, err := os.Pipe()
		if err != nil {
			return err
		}
		defer w.Close() // the process has its own copy
		o.pipe, o.done, *field = r, make(chan struct{}), w
		go func() {
			_, _ = io.Copy(o, r)
			r.Close()
			close(o.done)
		}()
	}
	return cmd.Start()
}

func (o *output) Write(p []byte) (int, error) {
	o.writing.Store(true)
	_, _ = o.to.Write(p) // a full disk or a closed pipe under the worker's output must not fail the job
	o.writing.Store(false)
	o.written.Add(int64(len(p)))
	o.tail = append(o.tail, p[max(0, len(p)-maxOutput):]...)
	o.tail = slices.Delete(o.tail, 0, max(0, len(o.tail)-maxOutput))
	return len(p), nil
}

// finish passes on what an exited command has left in its pipes, and returns the end of its standard error.
func finish(stdout, stderr *output) []byte {
	var both sync.WaitGroup
	both.Go(stdout.drain)
	both.Go(stderr.drain)
	both.Wait()
	return stderr.tail
}

func (o *output) drain() {
	for waited, limit := time.Duration(0), o.written.Load()+maxPipeBytes; waited < outputWait && o.written.Load() < limit; {
		select {
		case <-o.done:
			return
		case <-time.After(outputTick):
			if !o.writing.Load() {
				waited += outputTick
			}
		}
	}
	o.pipe.Close()
	<-o.done
}
