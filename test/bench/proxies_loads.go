package main

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/internal/testkit/benchdata"
)

// Sizes of the loads on proxies.
const (
	proxyConns     = 64
	proxyBody      = 1 << 10
	evenRate       = 1000 // requests per second
	evenConns      = 16
	handshakeConns = 16
	delayedConns   = 2000
	pollConns      = 1000
	pollWait       = 200 * time.Millisecond // until the upstream has a message for a poll
)

const (
	anyID    = "0198f0aa-0000-7000-8000-000000000000"
	pushItem = `{"queue":"orders","partition":"p1","transactionId":"` + anyID + `","payload":%s}`
	ackPath  = "/api/v1/ack"
	popPath  = "/api/v1/pop/queue/orders?"
	pollPath = "/api/v1/pop/queue/awaited?"
)

// push1KB is a push of one message whose body has 1 KB.
func (t *target) push1KB() []byte {
	const around = `{"items":[` + pushItem + `]}`
	fill := proxyBody - len(around) + len("%s")
	return t.post("/api/v1/push", fmt.Appendf(nil, around, benchdata.Order(0, fill)))
}

func (t *target) pushOf100() []byte {
	items := make([][]byte, 100)
	for i := range items {
		items[i] = fmt.Appendf(nil, pushItem, benchdata.Order(i, payloadBytes))
	}
	return t.post("/api/v1/push", fmt.Appendf(nil, `{"items":[%s]}`, bytes.Join(items, []byte(","))))
}

func (t *target) popOne() []byte { return t.get(popPath + "consumerGroup=g&batch=1") }
func (t *target) awaitOne() []byte {
	return t.get(pollPath + "consumerGroup=g&batch=1&wait=true&timeout=30000")
}

func (t *target) pollReady() []byte {
	return t.get(popPath + "consumerGroup=g&batch=1&wait=true&timeout=30000")
}

func (t *target) ackOne() []byte {
	const ids = `"transactionId":"` + anyID + `","partitionId":"` + anyID + `","leaseId":"` + anyID + `"`
	return t.post(ackPath, []byte(`{`+ids+`,"consumerGroup":"g","status":"completed"}`))
}

// traffic is one kind of request on connections that stay open. Each connection belongs to a tenant, and takes its tokens in turn.
type traffic struct {
	request   func(*target) []byte
	status    int // 429 is sent by the tenants of the small plan, and 403 with viewers' tokens
	conns     int
	perSecond int // 0: as fast as the responses come
}

var (
	singlePushes    = traffic{request: (*target).push1KB, status: 201, conns: proxyConns}
	batchPushes     = traffic{request: (*target).pushOf100, status: 201, conns: proxyConns}
	evenPushes      = traffic{request: (*target).push1KB, status: 201, conns: evenConns, perSecond: evenRate}
	manyPushes      = traffic{request: (*target).push1KB, status: 201, conns: manyTenants}
	manyBatchPushes = traffic{request: (*target).pushOf100, status: 201, conns: manyTenants}
	limitedPushes   = traffic{request: (*target).push1KB, status: 429, conns: proxyConns}
	forbiddenPushes = traffic{request: (*target).push1KB, status: 403, conns: proxyConns}
	singlePops      = traffic{request: (*target).popOne, status: 200, conns: proxyConns}
	singleAcks      = traffic{request: (*target).ackOne, status: 200, conns: proxyConns}
	readyPolls      = traffic{request: (*target).pollReady, status: 200, conns: proxyConns}
	longPolls       = traffic{request: (*target).awaitOne, status: 200, conns: pollConns}
)

// maxLimitedTime keeps the small tenants within their budgets of refusals, beyond which the gateway would delay them.
const maxLimitedTime = 5 * time.Second

func (w *world) sending(s scene, t traffic) func(context.Context, time.Duration) (sample, error) {
	return w.on(s, func(ctx context.Context, st *stage, d time.Duration) (sample, error) {
		if t.status == 429 {
			d = min(d, maxLimitedTime)
		}
		st.slowCalls = t.conns > proxyConns
		return st.send(ctx, d, t)
	})
}

// send measures one kind of traffic. It fails at the first response with another status.
func (st *stage) send(ctx context.Context, d time.Duration, t traffic) (sample, error) {
	requests := st.requestsOf(t)
	conns, turns := make([]*conn, t.conns), make([]int, t.conns)
	defer func() {
		for _, c := range conns {
			if c != nil {
				c.Close()
			}
		}
	}()
	call := func(i int) error {
		own := requests[i%len(requests)]
		turns[i]++
		return conns[i].expect(t.status, "request", own[turns[i]%len(own)])
	}
	// A gateway limits the time until a connection's first request, so few handshakes run together and each is followed by a request.
	dialing := make(chan struct{}, handshakeConns)
	err := workers(t.conns, func(i int) (err error) {
		dialing <- struct{}{}
		conns[i], err = st.target.dial()
		<-dialing
		if err != nil {
			return err
		}
		return call(i)
	})
	if err != nil {
		return sample{}, err
	}
	return st.measure(ctx, d, calls{workers: t.conns, perSecond: t.perSecond, call: call})
}

// requestsOf returns, for each tenant that sends the traffic, a request with each of its tokens.
func (st *stage) requestsOf(t traffic) [][][]byte {
	senders := st.busy
	if t.status == 429 {
		senders = st.small
	}
	requests := make([][][]byte, len(senders))
	for i := range senders {
		tokens := senders[i].workers
		if t.status == 403 {
			tokens = senders[i].viewers
		}
		for _, token := range tokens {
			requests[i] = append(requests[i], t.request(st.as(&senders[i], token)))
		}
	}
	return requests
}

// as returns the stage's target with a tenant's token.
func (st *stage) as(c *customer, token string) *target {
	t := *st.target
	t.head += "Authorization: Bearer " + token + "\r\nX-Queen-Act-Cluster: " + c.slug + "\r\n"
	return &t
}

// flooding measures the refusals of one tenant far beyond its budget. A rival, which delays none, gets about the same rate.
func (w *world) flooding(s scene) func(context.Context, time.Duration) (sample, error) {
	return w.on(s, func(ctx context.Context, st *stage, d time.Duration) (sample, error) {
		t := traffic{request: (*target).push1KB, status: 429, conns: delayedConns}
		st.small, st.slowCalls = st.small[:1], s.proxy == "gateway"
		if s.proxy != "gateway" {
			t.perSecond = delayedConns * 2 / 5 // the gateway delays each refusal by 2.5 s on average
		}
		const shortest, longest = 15 * time.Second, 30 * time.Second // several of the longest delays, and under the plan's minute
		return st.send(ctx, min(max(d, shortest), longest), t)
	})
}

// gatewayMemory measures the gateway's peak RSS over a series of loads.
func (w *world) gatewayMemory() func(context.Context, time.Duration) (sample, error) {
	return w.on(scene{proxy: "gateway", tenants: manyTenants}, func(ctx context.Context, st *stage, d time.Duration) (out sample, _ error) {
		st.slowCalls = true
		for _, step := range []struct {
			name string
			traffic
		}{
			{"single pushes on 64 connections", singlePushes},
			{"pushes of 100 on 64", batchPushes},
			{"single pushes on 1,000", manyPushes},
			{"pushes of 100 on 1,000", manyBatchPushes},
		} {
			s, err := st.send(ctx, d, step.traffic)
			if err != nil {
				return out, err
			}
			peak, err := peakResidentBytes(st.proxy[0])
			if err != nil {
				return out, err
			}
			out.figures = append(out.figures,
				figure{"peak RSS after " + step.name, "MiB", peak / (1 << 20), 0, 0}, figure{"CPU per request", "µs", us(s.ours), 0, 0})
		}
		return out, nil
	})
}

func (w *world) handshakes(s scene) func(context.Context, time.Duration) (sample, error) {
	return w.on(s, func(ctx context.Context, st *stage, d time.Duration) (sample, error) {
		targets := st.targets()
		var turn atomic.Int64
		return st.measure(ctx, d, calls{workers: handshakeConns, call: func(int) error {
			c, err := targets[int(turn.Add(1))%len(targets)].dial()
			if err != nil {
				return err
			}
			return c.Close()
		}})
	})
}

// parked measures what a proxy needs for polls that wait.
func (w *world) parked(s scene) func(context.Context, time.Duration) (sample, error) {
	return w.on(s, func(ctx context.Context, st *stage, d time.Duration) (out sample, err error) {
		if err := files(2*(gatewayPolls+firstGatewayPolls) + 1000); err != nil {
			return out, err
		}
		var polls crowd
		defer func() { polls.leave() }()
		memory := func(n int) (float64, error) {
			for len(polls) < n {
				c, err := st.target.dial()
				if err != nil {
					return 0, fmt.Errorf("poll %d: %w", len(polls), err)
				}
				polls = append(polls, c)
				path := fmt.Sprintf("/api/v1/pop/queue/parked-%d?wait=true&timeout=90000&consumerGroup=g", len(polls)%parkedQueues)
				if _, err := c.Write(st.as(&st.busy[0], st.busy[0].workers[0]).get(path)); err != nil {
					return 0, err
				}
			}
			for {
				held, err := st.held()
				if err != nil {
					return 0, err
				}
				if held == n {
					break
				}
				if err := settle(ctx, 20*time.Millisecond); err != nil {
					return 0, fmt.Errorf("the upstream holds %d of %d polls: %w", held, n, err)
				}
			}
			if err := settle(ctx, d); err != nil { // what opening them needed is given back
				return 0, err
			}
			return privateMemory(st.proxy)
		}
		before, err := memory(firstGatewayPolls)
		if err != nil {
			return out, err
		}
		after, err := memory(firstGatewayPolls + gatewayPolls)
		if err != nil {
			return out, err
		}
		out.figures = []figure{
			{"private memory per poll among 4,500", "KB", (after - before) / gatewayPolls / 1024, 0, 0},
			{"private memory with 4,500 polls", "MB", after / (1 << 20), 0, 0},
		}
		return out, nil
	})
}
