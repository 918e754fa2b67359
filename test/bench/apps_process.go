package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// appsFolder holds the applications, below the repository's root. Its README describes their protocol.
const appsFolder = "test/bench/peerload/apps"

type appInput struct {
	System      string            `json:"system"`
	Address     string            `json:"address"`
	Key         string            `json:"key"`
	Token       string            `json:"token"`   // if set, a token function returns it instead of Key
	Cluster     string            `json:"cluster"` // for Token
	Queue       string            `json:"queue"`
	Mode        string            `json:"mode"`
	Concurrency int               `json:"concurrency"`
	HandlerMs   int               `json:"handlerMs"`
	Results     bool              `json:"results"`
	Size        int               `json:"size"` // of a row in the group paths
	Payloads    []json.RawMessage `json:"payloads"`
	Profile     string            `json:"profile"` // file for a CPU profile of the Go pipeline
}

// appProcess is a running application, with the figures that it reported last.
type appProcess struct {
	pid    int
	stdin  io.Writer
	stdout *bufio.Reader
	stop   func() error
	posts  *atomic.Int64 // replaces stdin and stdout for queenctl, whose endpoint counts the jobs

	count    int
	medianMs float64
}

// withApp runs an application until watch returns.
func (w *world) withApp(ctx context.Context, command []string, in appInput, watch func(*appProcess) error) error {
	for _, payload := range payloads()[:1000] {
		in.Payloads = append(in.Payloads, payload)
	}
	p, err := w.startApp(ctx, command, in)
	if err != nil {
		return err
	}
	return errors.Join(watch(p), p.stop())
}

func (w *world) startApp(ctx context.Context, command []string, in appInput) (_ *appProcess, err error) {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	if cmd.Dir, err = sdkdriver.Root(); err != nil {
		return nil, err
	}
	ca := w.up.Credentials.CAFile
	pythonPath := filepath.Join(w.sdkSource, "sdk/python") + ":bin/bench-python"
	cmd.Env = append(os.Environ(), "SSL_CERT_FILE="+ca, "NODE_EXTRA_CA_CERTS="+ca, "PYTHONPATH="+pythonPath)
	cmd.Stderr = os.Stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return nil, err
	}
	p := &appProcess{pid: cmd.Process.Pid, stdin: stdin, stdout: bufio.NewReader(stdout)}
	p.stop = func() error { return errors.Join(stdin.Close(), cmd.Wait()) }
	if err := p.send(in); err != nil {
		return nil, errors.Join(err, p.stop())
	}
	return p, nil
}

func (p *appProcess) send(line any) error {
	if p.posts != nil {
		p.count = int(p.posts.Load())
		return nil
	}
	err := json.NewEncoder(p.stdin).Encode(line)
	if err == nil {
		_, err = fmt.Fscanln(p.stdout, &p.count, &p.medianMs)
	}
	return err
}

// runUntil waits until the application reaches the count or the time has passed.
func (p *appProcess) runUntil(count int, limit time.Duration) (err error) {
	for began := time.Now(); err == nil && p.count < count && time.Since(began) < limit; {
		time.Sleep(50 * time.Millisecond)
		err = p.send(nil)
	}
	return err
}
