package sdkdriver

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Error is an SDK's error, as its driver reports it.
type Error struct {
	Message, Code, Outcome, Limit, RequestID, DocsURL string

	Status         int
	TransactionIDs []string
	Results        []Result
}

func (e *Error) Error() string {
	return fmt.Sprintf("%s (status %d, code %q, outcome %q)", e.Message, e.Status, e.Code, e.Outcome)
}

// Result is the result of one pushed item.
type Result struct {
	TransactionID, Status string

	MessageID *string
	Offset    *int64
	Error     *Error
}

// Message is a delivered message.
type Message struct {
	TransactionID, Partition string

	Data            json.RawMessage
	Headers         map[string]string
	DeliveryAttempt int
	Failures        int
	LastAttempt     bool
}

// Event is a line that a driver writes about a command: an event, or the final result or error.
type Event struct {
	ID, Delivery int
	Event, Text  string
	Message      Message
	AlreadyDone  bool
	Result       json.RawMessage
	Error        *Error
}

// Process is a running driver. It is safe for concurrent use.
type Process struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	exited chan struct{}
	err    error // why it failed; readable after exited is closed

	mu       sync.Mutex // guards commands and their events
	commands []*Command // by id - 1
}

// Root returns the repository's root. The working directory must be inside it.
var Root = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "env", "GOMOD").Output()
	return filepath.Dir(strings.TrimSpace(string(out))), err
})

// Start starts the driver, which is killed when ctx ends.
func (d Driver) Start(ctx context.Context) (*Process, error) {
	root, err := Root()
	if err != nil {
		return nil, fmt.Errorf("find the repository: %w", err)
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, d.Command[0], d.Command[1:]...)
	cmd.Dir, cmd.Stderr = root, &stderr
	cmd.Env = append(os.Environ(), "DENO_NO_UPDATE_CHECK=1", "DO_NOT_TRACK=1")
	// The command may be a wrapper, such as go run, so its whole group is killed. Linux schedules a session as a whole, so a driver
	// with thousands of threads does not starve the others.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	p := &Process{cmd: cmd, exited: make(chan struct{})}
	cmd.Cancel = p.killGroup
	if p.stdin, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the %s driver (run make sdk-setup first): %w", d.Name, err)
	}
	go func() {
		defer close(p.exited)
		err := p.read(stdout)
		if err != nil {
			_ = p.killGroup() // an error means that it has ended already
		}
		if err = errors.Join(err, cmd.Wait()); err != nil {
			p.err = fmt.Errorf("the %s driver failed: %w\n%s", d.Name, err, &stderr)
		}
	}()
	return p, nil
}

func (p *Process) killGroup() error { return syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) }

func (p *Process) read(stdout io.Reader) error {
	for lines := json.NewDecoder(stdout); ; {
		var e Event
		if err := lines.Decode(&e); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("invalid output: %w", err)
		}
		if err := p.dispatch(e); err != nil {
			return err
		}
	}
}

func (p *Process) dispatch(e Event) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.ID < 1 || e.ID > len(p.commands) {
		return fmt.Errorf("output for the unknown command %d", e.ID)
	}
	if c := p.commands[e.ID-1]; e.Event != "" {
		c.events = append(c.events, e)
	} else if c.final == nil {
		c.final = &e
		close(c.done)
	}
	return nil
}

// Close ends the driver's input and waits for it to exit. One that takes over a minute is killed, which is an error.
func (p *Process) Close() error {
	p.stdin.Close()
	select {
	case <-p.exited:
	case <-time.After(time.Minute):
		p.Kill()
	}
	return p.err
}

// Kill ends the driver as a crash would.
func (p *Process) Kill() {
	_ = p.killGroup() // an error means that it has ended already
	<-p.exited
}

// Call runs a command and decodes its result into result, unless that is nil. An error of the SDK is an [*Error].
func (p *Process) Call(ctx context.Context, command map[string]any, result any) error {
	c, err := p.Begin(command)
	if err != nil {
		return err
	}
	return c.Wait(ctx, result)
}

// Command is a command that a driver has been given.
type Command struct {
	process *Process
	id      int
	done    chan struct{}
	events  []Event
	final   *Event // readable after done is closed
}

// Begin sends a command without waiting for its result.
func (p *Process) Begin(command map[string]any) (*Command, error) {
	p.mu.Lock()
	c := &Command{process: p, id: len(p.commands) + 1, done: make(chan struct{})}
	p.commands = append(p.commands, c)
	p.mu.Unlock()
	return c, c.Send(command)
}

// Send writes a line with the command's id.
func (c *Command) Send(fields map[string]any) error {
	fields = maps.Clone(fields)
	fields["id"] = c.id
	line, err := json.Marshal(fields)
	if err == nil {
		_, err = c.process.stdin.Write(append(line, '\n')) // a file's writes do not interleave
	}
	return err
}

// Events returns the command's events of one kind so far.
func (c *Command) Events(kind string) []Event {
	c.process.mu.Lock()
	defer c.process.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.events), func(e Event) bool { return e.Event != kind })
}

// Wait waits for the command to end, as [Process.Call] does.
func (c *Command) Wait(ctx context.Context, result any) error {
	select {
	case <-c.done:
	case <-c.process.exited:
		return errors.Join(errors.New("the driver has exited"), c.process.err)
	case <-ctx.Done():
		return fmt.Errorf("the driver has not finished the command: %w", ctx.Err())
	}
	switch {
	case c.final.Error != nil:
		return c.final.Error
	case result == nil || c.final.Result == nil:
		return nil
	}
	return json.Unmarshal(c.final.Result, result)
}
