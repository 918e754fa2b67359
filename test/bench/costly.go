package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// costlyVariable makes the bench a costlySender.
	costlyVariable = "QUEENGATE_BENCH_COSTLY"
	// costlyRate is the request rate of the plan pro.
	costlyRate = 600
	// quietRate is the pushes per second of the quiet tenant, low enough that they do not queue behind each other.
	quietRate = 20
	// serialMark in a request is replaced by a number of the same length that differs each time.
	serialMark = "@@@@@@"
	// refusedPause is how long a client waits after 429 or 503.
	refusedPause = 100 * time.Millisecond
	// pollTime is how long statistics are polled: the longest that a broker reuses a response, so one whole cycle.
	pollTime = time.Minute
)

// costlyTenant stays within the plan pro, apart from having 100,000 partitions in a queue.
type costlyTenant struct {
	*neighbour
	w      *world
	loaded map[string]bool // by name of the data set

	partitionIDs []string // of the queue "deep"
	queryID      string
}

// addCostlyCases adds a case for each of costlyCases, and those that measure something other than pushes. All run once.
func (w *world) addCostlyCases(g *group) {
	t := &costlyTenant{w: w, loaded: map[string]bool{}}
	add := func(name, what string, needs []string, run func(context.Context, time.Duration) (sample, error)) {
		g.once = append(g.once, name)
		g.cases = append(g.cases, kase{name, what, func(ctx context.Context, d time.Duration) (sample, error) {
			if err := t.load(ctx, needs...); err != nil {
				return sample{}, err
			}
			return run(ctx, d)
		}})
	}
	add("statistics", "overview, queue list and group list of 100,000 partitions, each polled every second", []string{"wide"}, t.pollStatistics)
	add("leases-job", "a job's push, pop and ack beside the load of the case leases", []string{"jobs"}, func(ctx context.Context, d time.Duration) (sample, error) {
		return t.disturb(ctx, d, poppingLeases("jobs")(t), "job", (*target).steadyJobs)
	})
	add("removal-clear", "beside the clearing of a queue with 5,000 partitions and 20 groups, while four workers ack", nil, t.clearLargeQueue)
	add("removal-delete", "beside the deletion of a queue with 450,000 timers, while four clients schedule into another", nil, t.deleteLargeQueue)
	for _, c := range costlyCases {
		add(c.name, "beside "+c.what, c.needs, func(ctx context.Context, d time.Duration) (sample, error) {
			return t.disturb(ctx, d, c.loads(t), "push", (*target).steady)
		})
	}
}

// quietProbe repeats an operation of the quiet tenant at a rate, and returns how long each took.
type quietProbe func(t *target, ctx context.Context, queue string, rate int, d time.Duration) ([]time.Duration, error)

// steadyJobs is a quietProbe that passes single jobs through an unordered queue. Unlike a push, its claims share
// statements with those of other tenants.
func (t *target) steadyJobs(ctx context.Context, queue string, rate int, d time.Duration) (took []time.Duration, err error) {
	c, err := t.consumer(queue, "wait=true", "")
	if err != nil {
		return nil, err
	}
	defer c.c.Close()
	push := t.pushRequest(queue, 1)
	err = t.configure(queue, `{"unordered":true}`)
	for end := time.Now().Add(d); err == nil && time.Now().Before(end); {
		begin := time.Now()
		err = errors.Join(c.c.expect(201, "push", push.next(begin)), c.pop(), c.ack())
		took = append(took, time.Since(begin))
		err = errors.Join(err, sleepUntil(ctx, begin.Add(time.Second/time.Duration(rate))))
	}
	return took, err
}

// disturb measures a quiet tenant's median operation alone and beside the loads. The bound is five times idle plus 25 ms.
func (t *costlyTenant) disturb(ctx context.Context, d time.Duration, loads []costlyLoad, operation string, probe quietProbe) (s sample, err error) {
	quiet, queue := t.w.gateway, fresh("quiet")
	if err := quiet.fill(queue, victimConns, victimConns); err != nil {
		return s, err
	}
	alone, err := probe(quiet, ctx, queue, quietRate, time.Second)
	if err != nil {
		return s, err
	}
	responses := responseLog{served: make(chan struct{})}
	stop, err := t.start(loads, &responses)
	if err != nil {
		return s, err
	}
	select {
	case <-responses.served: // the first load is in full swing
	case <-time.After(patience):
	}
	cpu := t.w.open()
	beside, err := probe(quiet, ctx, queue, quietRate, d)
	used := cpu.close(1)
	if err = errors.Join(err, stop()); err != nil {
		return s, err
	}
	if responses.ok == 0 {
		return s, errors.New("no costly request succeeded")
	}
	s.figures = append(delayFigures(operation, alone, beside),
		figure{"CPU of queengate and PostgreSQL", "cores", (used.ours + used.postgres).Seconds() * used.rate, 0, 0},
		figure{"costly requests served", "", float64(responses.ok), 0, 0},
	)
	return s, t.w.awaitIdle(ctx)
}

// delayFigures compares a quiet tenant's times beside another tenant with the bound.
func delayFigures(operation string, alone, beside []time.Duration) []figure {
	idle, _ := percentiles(alone)
	median, p99 := percentiles(beside)
	return []figure{
		{"median " + operation + " beside it, of the bound: five times idle plus 25 ms", "parts", float64(median) / float64(5*idle+25*time.Millisecond), 1, 1},
		{"median " + operation + " beside it", "ms", ms(median), 0, 0},
		{"p99 beside it", "ms", ms(p99), 0, 0},
		{"median " + operation + " when idle", "ms", ms(idle), 0, 0},
	}
}

// awaitIdle waits for the requests that a killed sender has left behind, so that the next case starts idle.
func (w *world) awaitIdle(ctx context.Context) error {
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); {
		cpu := w.open()
		if err := sleepUntil(ctx, time.Now().Add(300*time.Millisecond)); err != nil {
			return err
		}
		if used := cpu.close(1); used.ours+used.postgres <= 30*time.Millisecond {
			break
		}
	}
	return nil
}

// pollStatistics measures what a dashboard costs that polls three routes every second.
func (t *costlyTenant) pollStatistics(ctx context.Context, _ time.Duration) (s sample, err error) {
	paths := []string{"/api/v1/resources/overview", "/api/v1/resources/queues", "/api/v1/consumer-groups"}
	conns, hangUp, err := t.gateway.connect(len(paths))
	if err != nil {
		return s, err
	}
	defer hangUp()
	if err := t.w.awaitIdle(ctx); err != nil {
		return s, err
	}
	cpu := t.w.open()
	err = workers(len(paths), func(i int) (err error) {
		for at := time.Duration(0); at < pollTime && err == nil; at += time.Second {
			err = errors.Join(conns[i].expect(200, paths[i], t.gateway.get(paths[i])), sleepUntil(ctx, cpu.began.Add(at+time.Second)))
		}
		return err
	})
	used := cpu.close(1)
	s.figures = []figure{{"CPU per polled route", "cores", (used.ours + used.postgres).Seconds() * used.rate / float64(len(paths)), 0.1, 0.1}}
	return s, err
}

// costlyLoad is one request that several clients repeat.
type costlyLoad struct {
	Request []byte
	Clients int
	Pause   time.Duration // after each response
}

// start sends the loads through the gateway from a process of its own.
func (t *costlyTenant) start(loads []costlyLoad, responses *responseLog) (stop func() error, err error) {
	s := costlySender{Addr: t.gateway.addr, File: filepath.Join(filepath.Dir(t.w.data), "costly.json")}
	text, err := json.Marshal(loads)
	if err == nil {
		err = os.WriteFile(s.File, text, 0o600)
	}
	if err == nil {
		text, err = json.Marshal(s)
	}
	if err != nil {
		return nil, err
	}
	return startSender(costlyVariable, text, responses)
}

// responseLog counts the bytes that a costlySender writes.
type responseLog struct {
	ok     int
	served chan struct{} // closed by the first
}

// Write implements io.Writer.
func (l *responseLog) Write(p []byte) (int, error) {
	if l.ok == 0 {
		close(l.served)
	}
	l.ok += len(p)
	return len(p), nil
}

// costlySender repeats the loads in File until it is killed. It writes a byte for each success of the first load, and
// fails on a response that is neither a success nor a refusal for a limit or for overload.
type costlySender struct{ Addr, File string }

func (s *costlySender) send() error {
	text, err := os.ReadFile(s.File)
	if err != nil {
		return err
	}
	var loads []costlyLoad
	if err := json.Unmarshal(text, &loads); err != nil {
		return err
	}
	var serial atomic.Int64
	failed := make(chan error)
	for i, load := range loads {
		for range load.Clients {
			go func() { failed <- s.repeat(load, &serial, i == 0) }()
		}
	}
	return <-failed
}

func (s *costlySender) repeat(load costlyLoad, serial *atomic.Int64, counted bool) (err error) {
	var c *conn
	varies := bytes.Contains(load.Request, []byte(serialMark))
	for {
		if c == nil {
			if c, err = (&target{addr: s.Addr}).dial(); err != nil {
				return err
			}
		}
		request := load.Request
		if varies {
			request = bytes.ReplaceAll(request, []byte(serialMark), fmt.Appendf(nil, "%0*d", len(serialMark), serial.Add(1)))
		}
		switch status, body, err := c.do(request); {
		case err != nil: // a refusal closed the connection
			c.Close()
			c = nil
			time.Sleep(refusedPause)
		case status == 429, status == 503, status == 403 && bytes.Contains(body, []byte("quota_exceeded")):
			time.Sleep(refusedPause)
		case status/100 != 2 || bytes.HasPrefix(body, []byte(`{"success":false`)):
			return fmt.Errorf("%.80q: %d %.300s", request, status, body)
		case counted:
			fmt.Print(".")
		}
		time.Sleep(load.Pause)
	}
}

// list joins n items that format makes of their index.
func list(n int, format func(i int) string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = format(i)
	}
	return strings.Join(items, ",")
}
