package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// minPathCPU is the least CPU time over which a repeatable step is measured. The kernel counts it in ticks of 10 ms.
const minPathCPU = 300 * time.Millisecond

// cpuCosts returns the costs of a path and its yardstick, from their CPU times for the same amount of work.
func cpuCosts(measured, yardstick time.Duration, per string) pathCosts {
	return pathCosts{ms(measured), ms(yardstick), "CPU ms per " + per}
}

// serverCPU returns the CPU time that the gateway, the broker and PostgreSQL take for the work, divided by its units.
func (w *world) serverCPU(units int, work func() error) (time.Duration, error) {
	at := w.open()
	err := work()
	cost := at.close(int64(units))
	return cost.ours + cost.postgres, err
}

// serverCPUPerStep repeats a short step until its CPU time can be measured, and returns the mean.
func (w *world) serverCPUPerStep(step func() error) (time.Duration, error) {
	var total time.Duration
	steps := 0
	for batch := 1; total < minPathCPU; batch *= 2 {
		cost, err := w.serverCPU(1, func() (err error) {
			for i := 0; i < batch && err == nil; i++ {
				err = step()
			}
			return err
		})
		if err != nil {
			return 0, err
		}
		total += cost
		steps += batch
	}
	return total / time.Duration(steps), nil
}

// call sends one request on a new connection, and decodes a successful response into result, unless that is nil.
func (t *target) call(method, path, body string, result any) error {
	c, err := t.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	request := append([]byte(method), t.post(path, []byte(body))[len("POST"):]...)
	if body == "" && method == "GET" {
		request = t.get(path)
	}
	status, response, err := c.do(request)
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, path, err)
	}
	if status >= 300 {
		return fmt.Errorf("%s %s: %d %.300s", method, path, status, response)
	}
	if result == nil || len(response) == 0 {
		return nil
	}
	return json.Unmarshal(response, result)
}

func (w *world) queenctlPath() string { return w.data + "-paths-queenctl" }

func (w *world) buildQueenctl(ctx context.Context) error {
	root, err := sdkdriver.Root()
	if err != nil {
		return err
	}
	build := exec.CommandContext(ctx, "go", "-C", root, "build", "-o", w.queenctlPath(), "./cmd/queenctl")
	build.Stderr = os.Stderr
	return build.Run()
}

// runQueenctl runs queenctl with a key, and returns its output and its own CPU time.
func (w *world) runQueenctl(ctx context.Context, key string, stdin io.Reader, args ...string) ([]byte, time.Duration, error) {
	cmd := exec.CommandContext(ctx, w.queenctlPath(), args...)
	cmd.Env = append(os.Environ(), "QUEENCTL_URL="+w.up.Credentials.GatewayURL, "QUEENCTL_KEY="+key)
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stderr = stdin, &stderr
	output, err := cmd.Output()
	if err != nil {
		return nil, 0, errors.Join(err, fmt.Errorf("queenctl %s: %.500s", args[0], stderr.Bytes()))
	}
	return output, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}
