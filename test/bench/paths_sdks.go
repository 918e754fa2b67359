package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/queengate/queengate/client"
)

var (
	nodePaths   = []string{"node", appsFolder + "/paths.js"}
	pythonPaths = []string{"scripts/python.sh", appsFolder + "/paths.py"}
	celeryPaths = []string{"scripts/python.sh", appsFolder + "/celery_app.py"}
)

// sdkPaths are the calls of the SDKs and of Celery.
func (w *world) sdkPaths() []pathRow {
	callers := func(name, feature, via string, run func(context.Context, int) (pathCosts, error)) pathRow {
		return pathRow{
			name: name, feature: feature, via: via, input: "%d concurrent callers", yardstick: "Plain pushes",
			small: sizeRange{16, 32}, large: sizeRange{64, 200}, run: run,
		}
	}
	return []pathRow{
		callers("delayed-requests-go", "Delayed pushes", "Go", w.goDelayedRequests),
		callers("delayed-requests-node", "Delayed pushes", "TypeScript", w.delayedRequests(nodePaths)),
		callers("delayed-requests-python", "Delayed pushes", "Python", w.delayedRequests(pythonPaths)),
		callers("python-delayed", "Delayed pushes", "Python", w.pythonCalls("delayed")),
		callers("python-timers", "Timers", "Python", w.pythonCalls("timer")),
		callers("python-kv-put", "KV puts", "Python", w.pythonCalls("put")),
		callers("python-kv-get", "KV gets", "Python", w.pythonCalls("get")),
		{
			name: "node-delayed-payload", feature: "A delayed push", via: "TypeScript", input: "%d KB", yardstick: "Without a delay",
			small: sizeRange{100, 200}, large: sizeRange{600, 900}, target: 2, run: w.nodeDelayedPayload,
		},
		{
			name: "python-records", feature: "Consuming", via: "Python", input: "Messages of %d records", yardstick: "`json.loads`",
			small: sizeRange{400, 800}, large: sizeRange{2000, 4000}, run: w.pythonRecords,
		},
		{
			name: "go-escapes", feature: "Consuming", via: "Go", input: "Strings of %d KB with many escapes", yardstick: "`json.Unmarshal`",
			small: sizeRange{100, 200}, large: sizeRange{1000, 3000}, run: w.goEscapes,
		},
		{
			name: "celery-get", feature: "`delay().get()`", via: "Celery", input: "An argument of %d records", yardstick: "On Redis",
			small: sizeRange{1, 3}, large: sizeRange{20, 40}, run: w.celeryPath("get", "ms per call"),
		},
		{
			name: "celery-chord", feature: "A chord", via: "Celery", input: "%d members", yardstick: "On Redis",
			small: sizeRange{50, 100}, large: sizeRange{800, 1200}, run: w.celeryPath("chord", "ms per member"),
		},
		{
			name: "celery-arguments", feature: "Sending a task", via: "Celery", input: "An argument of %d records", yardstick: "On Redis",
			small: sizeRange{40, 80}, large: sizeRange{400, 800}, run: w.celeryPath("arguments", "CPU ms of the sender per task"),
		},
	}
}

// someRecords returns n payloads of the usual kind.
func someRecords(n int) []json.RawMessage {
	all, records := payloads(), make([]json.RawMessage, n)
	for i := range records {
		records[i] = all[i%len(all)]
	}
	return records
}

// pathAppInput returns the input of a program that uses a new queue of the gateway.
func (w *world) pathAppInput(mode string, size int, payloads []json.RawMessage) appInput {
	c := w.up.Credentials
	return appInput{
		System: "queengate", Address: c.GatewayURL, Key: c.APIKey, Queue: fresh("path"), Mode: mode, Size: size, Payloads: payloads,
	}
}

// runPathApp returns the number of a program's calls or messages, and the milliseconds that it has measured for each.
func (w *world) runPathApp(ctx context.Context, command []string, in appInput) (count int, eachMs float64, err error) {
	p, err := w.startApp(ctx, command, in)
	if err != nil {
		return 0, 0, err
	}
	return p.count, p.medianMs, p.stop()
}

// comparePath measures a path and then its yardstick.
func comparePath[T any](path, yardstick T, unit string, measure func(T) (float64, error)) (costs pathCosts, err error) {
	costs.unit = unit
	if costs.measured, err = measure(path); err == nil {
		costs.yardstick, err = measure(yardstick)
	}
	return costs, err
}

// requestsPerPush compares the charged requests of delayed and plain pushes. push returns their number.
func (w *world) requestsPerPush(ctx context.Context, push func(mode string) (int, error)) (pathCosts, error) {
	return comparePath("delayed", "push", "requests per push", func(mode string) (float64, error) {
		before, _, beforeErr := w.requestsAndCommits(ctx)
		pushes, err := push(mode)
		after, _, afterErr := w.requestsAndCommits(ctx)
		return (after - before) / float64(pushes), errors.Join(beforeErr, err, afterErr)
	})
}

func (w *world) delayedRequests(command []string) func(context.Context, int) (pathCosts, error) {
	return func(ctx context.Context, callers int) (pathCosts, error) {
		return w.requestsPerPush(ctx, func(mode string) (int, error) {
			pushes, _, err := w.runPathApp(ctx, command, w.pathAppInput(mode, callers, someRecords(1)))
			return pushes, err
		})
	}
}

func (w *world) newPathClient() (*client.Client, error) {
	return client.New(client.Options{URLs: []string{w.up.Credentials.GatewayURL}, Key: w.up.Credentials.APIKey})
}

func (w *world) goDelayedRequests(ctx context.Context, callers int) (pathCosts, error) {
	const pushesPerCaller = 50
	c, err := w.newPathClient()
	if err != nil {
		return pathCosts{}, err
	}
	defer c.Close()
	return w.requestsPerPush(ctx, func(mode string) (int, error) {
		item := client.Item{Queue: fresh("path"), Payload: someRecords(1)[0]}
		if mode == "delayed" {
			item.Delay = time.Hour
		}
		return callers * pushesPerCaller, side(callers, func(int) (err error) {
			for i := 0; i < pushesPerCaller && err == nil; i++ {
				_, err = c.Push(ctx, item)
			}
			return err
		})
	})
}

// pythonCalls compares concurrent calls with plain pushes, by the CPU time of the client and the server.
func (w *world) pythonCalls(mode string) func(context.Context, int) (pathCosts, error) {
	return func(ctx context.Context, callers int) (pathCosts, error) {
		return comparePath(mode, "push", "CPU ms per call, with the client", func(mode string) (float64, error) {
			var calls int
			var clientMs float64
			server, err := w.serverCPU(1, func() (err error) {
				calls, clientMs, err = w.runPathApp(ctx, pythonPaths, w.pathAppInput(mode, callers, someRecords(1)))
				return err
			})
			return clientMs + ms(server)/float64(calls), err
		})
	}
}

func (w *world) nodeDelayedPayload(ctx context.Context, kilobytes int) (pathCosts, error) {
	payload := json.RawMessage(`"` + strings.Repeat("x", 1000*kilobytes) + `"`)
	return comparePath("delayed", "push", "CPU ms of the client per push", func(mode string) (float64, error) {
		_, eachMs, err := w.runPathApp(ctx, nodePaths, w.pathAppInput(mode, 1, []json.RawMessage{payload}))
		return eachMs, err
	})
}

func (w *world) pythonRecords(ctx context.Context, records int) (pathCosts, error) {
	return comparePath("consume", "parse", "CPU ms of the client per message", func(mode string) (float64, error) {
		_, eachMs, err := w.runPathApp(ctx, pythonPaths, w.pathAppInput(mode, 0, someRecords(records)))
		return eachMs, err
	})
}

func (w *world) goEscapes(ctx context.Context, kilobytes int) (pathCosts, error) {
	const line, consumedKilobytes = `say \"caf\u00e9\"\tin C:\\dir\n`, 30_000
	payload := json.RawMessage(`"` + strings.Repeat(line, 1000*kilobytes/len(line)) + `"`)
	messages, queue := consumedKilobytes/kilobytes, fresh("path")
	c, err := w.newPathClient()
	if err != nil {
		return pathCosts{}, err
	}
	defer c.Close()
	for range messages {
		if _, err := c.Push(ctx, client.Item{Queue: queue, Payload: payload}); err != nil {
			return pathCosts{}, err
		}
	}
	consume := func() error {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		handled := 0
		err := client.QueueOf[string](c, queue).Consume(ctx, func(context.Context, *client.Message, string) error {
			if handled++; handled == messages {
				stop()
			}
			return nil
		}, client.ConsumeOptions{})
		if handled < messages {
			return errors.Join(err, fmt.Errorf("consumed %d of %d messages", handled, messages))
		}
		return nil
	}
	parse := func() (err error) {
		for i := 0; i < messages && err == nil; i++ {
			err = json.Unmarshal(payload, new(string))
		}
		return err
	}
	return comparePath(consume, parse, "CPU ms of the client per message", func(work func() error) (float64, error) {
		before := runTime(os.Getpid())
		err := work()
		return ms(runTime(os.Getpid())-before) / float64(messages), err
	})
}

// celeryPath runs one measurement of the Celery application on Queengate and on Redis.
func (w *world) celeryPath(mode, unit string) func(context.Context, int) (pathCosts, error) {
	return func(ctx context.Context, size int) (pathCosts, error) {
		return comparePath("queengate", "redis", unit, func(system string) (float64, error) {
			in := w.pathAppInput(mode, size, someRecords(size))
			in.System, in.Results, in.Concurrency = system, true, 4
			if system == "queengate" {
				_, eachMs, err := w.runPathApp(ctx, celeryPaths, in)
				return eachMs, err
			}
			redis, err := appCase{w: w, system: system}.server(ctx, in.Queue)
			if err != nil {
				return 0, err
			}
			in.Address = redis.direct
			_, eachMs, err := w.runPathApp(ctx, celeryPaths, in)
			return eachMs, errors.Join(err, redis.cleanUp())
		})
	}
}
