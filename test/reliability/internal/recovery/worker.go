package recovery

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"sync"
	"time"
)

// concurrency is the number of handlers of each worker.
const concurrency = 50

type object = map[string]any

// Drivers holds the command of each SDK's conformance driver. Each SDK consumes the queue that has its name.
type Drivers map[string][]string

// BuildDrivers builds the Go driver of the source tree at root into dir. The TypeScript SDK must be compiled already.
func BuildDrivers(ctx context.Context, root, dir string) (Drivers, error) {
	binary := filepath.Join(dir, "godriver")
	build := exec.CommandContext(ctx, "go", "build", "-C", root, "-o", binary, "./sdk/conformance/godriver")
	if out, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build the Go SDK's driver: %w\n%s", err, out)
	}
	return Drivers{
		"go":         {binary},
		"typescript": {"node", filepath.Join(root, "sdk/typescript/dist/test/driver.js")},
		"python":     {filepath.Join(root, "scripts/python.sh"), filepath.Join(root, "sdk/python/tests/driver.py"), "blocking"},
	}, nil
}

// startWorker runs a consumer in a new process. options are further fields of the driver's consume command.
func (r *run) startWorker(ctx context.Context, sdk string, options object) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	r.killWorker[sdk] = func() { cancel(); running.Wait() }
	cmd := exec.CommandContext(ctx, r.drivers[sdk][0], r.drivers[sdk][1:]...)
	cmd.Stderr = r.log.Writer()
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	// Each line is one write, and a file serializes its writes. If the driver has ended, serve reports that.
	send := func(line object) { _ = json.NewEncoder(stdin).Encode(line) }
	consume := object{"id": 1, "op": "consume", "client": object{"url": r.url, "key": r.key}, "queue": sdk, "concurrency": concurrency}
	maps.Copy(consume, options)
	send(consume)
	running.Go(func() {
		if err := r.serve(sdk, json.NewDecoder(stdout), send); ctx.Err() == nil {
			r.abort(fmt.Errorf("the %s worker stopped: %w", sdk, err))
		}
		_ = cmd.Wait() // it was killed, or its failure has been reported
	})
	return nil
}

// serve acts as the handler of a driver's consumer, until that ends.
func (r *run) serve(sdk string, events *json.Decoder, send func(object)) error {
	handlers := map[int]*time.Timer{} // by delivery
	defer func() {
		for _, h := range handlers {
			h.Stop()
		}
	}()
	for {
		var e struct {
			Event, Text string
			Delivery    int
			Message     struct{ Data struct{ ID int } }
			Error       json.RawMessage
		}
		if err := events.Decode(&e); err != nil {
			return err
		}
		switch id := e.Message.Data.ID; e.Event {
		case "message":
			j := r.update(id, func(j *job) { j.starts++ })
			if j.repeated() {
				r.observe("repeated jobs")
				r.log.Printf("%s: repeats job %d of %s, pushed at %s", sdk, id, j.length, j.pushed.Format(time.StampMilli))
			}
			handlers[e.Delivery] = time.AfterFunc(j.length, func() {
				r.update(id, func(j *job) { j.finished = true })
				send(object{"id": 1, "op": "reply", "delivery": e.Delivery, "action": "return"})
			})
		case "cancelled":
			handlers[e.Delivery].Stop()
		case "log":
			r.log.Printf("%s: %s", sdk, e.Text)
		case "":
			return fmt.Errorf("consume returned %s", e.Error)
		}
	}
}
