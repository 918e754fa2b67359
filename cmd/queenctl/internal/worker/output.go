package worker

import (
	"bytes"
	"fmt"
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

// output passes a command's output on, and keeps its start and end. It has its own pipe, because exec.Cmd would discard what a slow
// reader has not taken within WaitDelay.
type output struct {
	to      io.Writer
	pipe    *os.File
	done    chan struct{}
	writing atomic.Bool
	written atomic.Int64
	head    []byte // the first half of maxOutput
	tail    []byte // the end of what follows head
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
	const half = maxOutput / 2
	toHead := min(len(p), half-len(o.head))
	o.head = append(o.head, p[:toHead]...)
	o.tail = append(o.tail, p[max(toHead, len(p)-half):]...)
	o.tail = slices.Delete(o.tail, 0, max(0, len(o.tail)-half))
	return len(p), nil
}

// excerpt has both ends of a long output, because some languages print an error's message before its stack, and others after it.
func (o *output) excerpt() []byte {
	omitted := o.written.Load() - maxOutput
	if omitted <= 0 {
		return slices.Concat(o.head, o.tail)
	}
	return fmt.Appendf(nil, "%s\n[%d bytes omitted]\n%s", o.head, omitted, o.tail)
}

// finish passes on what an exited command has left in its pipes, and returns an excerpt of its standard error. If that is
// blank, it uses standard output, where PHP prints errors by default.
func finish(stdout, stderr *output) []byte {
	var both sync.WaitGroup
	both.Go(stdout.drain)
	both.Go(stderr.drain)
	both.Wait()
	if text := stderr.excerpt(); len(bytes.TrimSpace(text)) > 0 {
		return text
	}
	return stdout.excerpt()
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
