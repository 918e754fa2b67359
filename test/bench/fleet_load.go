package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	fleetQueue        = "orders"
	fleetPop          = "/api/v1/pop/queue/" + fleetQueue + "?batch=100"
	fleetSetUpWorkers = 32
	refusalPause      = 250 * time.Millisecond
)

// fleetLoad is the producers and workers of all clusters.
type fleetLoad struct {
	*balancer
	seed    uint64
	clients []fleetClient

	mu        sync.Mutex
	latencies []time.Duration // of pushes and acks, since the last takeLatencies
}

// fleetClient builds the requests of one cluster.
type fleetClient struct {
	clusterDemand
	*target
}

func newFleetLoad(f *fleetSystem) *fleetLoad {
	l := &fleetLoad{balancer: newBalancer(f.gateways), seed: f.w.seed}
	for i, demand := range f.clusters {
		head := "Host: localhost\r\nAuthorization: Bearer " + largeGatewayKey(i+1) + "\r\n"
		l.clients = append(l.clients, fleetClient{demand, &target{head: head}})
	}
	return l
}

func (l *fleetLoad) createQueues(ctx context.Context) error {
	return workers(fleetSetUpWorkers, func(worker int) (err error) {
		for i := worker; i < len(l.clients) && err == nil; i += fleetSetUpWorkers {
			err = l.createQueue(ctx, l.clients[i])
		}
		return err
	})
}

// createQueue pushes through each gateway, so that both know the queue and partition. It leaves a worker no backlog.
func (l *fleetLoad) createQueue(ctx context.Context, c fleetClient) error {
	send := func(gateway *connPool, request []byte) error {
		return retryRefused(ctx, func() error {
			_, err := gateway.send(ctx, nil, request)
			return err
		})
	}
	push := c.pushRequest(fleetQueue, 1)
	for _, gateway := range l.pools {
		if err := send(gateway, push.next(time.Now())); err != nil {
			return err
		}
	}
	if !c.worker {
		return nil
	}
	return send(l.pools[0], c.get(fleetPop+"&wait=false&autoAck=true"))
}

// offerDemand starts the clients of every cluster, which run until ctx ends or a request fails. The workers start within rampUp.
func (l *fleetLoad) offerDemand(ctx context.Context, g *errgroup.Group, rampUp time.Duration) {
	seeds := rand.New(rand.NewPCG(l.seed, 1))
	newRandom := func() *rand.Rand { return rand.New(rand.NewPCG(seeds.Uint64(), 0)) }
	for _, c := range l.clients {
		pushTimes, popTimes := newRandom(), newRandom()
		delay := time.Duration(seeds.Int64N(int64(rampUp)))
		g.Go(func() error {
			push := c.pushRequest(fleetQueue, 1)
			return atRandomTimes(ctx, pushTimes, c.pushes, func() error { return l.sendTimed(ctx, push.next(time.Now())) })
		})
		g.Go(func() error {
			pop := c.get("/api/v1/pop/queue/empty?wait=false")
			return atRandomTimes(ctx, popTimes, c.emptyPops, func() error {
				_, err := l.send(ctx, nil, pop)
				return err
			})
		})
		if c.worker {
			g.Go(func() error { return l.consume(ctx, c, delay) })
		}
	}
}

// atRandomTimes calls send as a Poisson process, and catches up after a slow call. It does not repeat a refused request.
func atRandomTimes(ctx context.Context, random *rand.Rand, perSecond float64, send func() error) error {
	for due := time.Now(); perSecond > 0; {
		due = due.Add(time.Duration(random.ExpFloat64() / perSecond * float64(time.Second)))
		if err := sleepUntil(ctx, due); err != nil {
			return err
		}
		if err := send(); err != nil && !errors.Is(err, errRefused) {
			return err
		}
	}
	return nil
}

// consume long-polls and acknowledges, after a delay that keeps the polls of idle workers from all ending together.
func (l *fleetLoad) consume(ctx context.Context, c fleetClient, delay time.Duration) error {
	if err := settle(ctx, delay); err != nil {
		return err
	}
	pop := c.get(fmt.Sprint(fleetPop, "&wait=true&timeout=", idlePollTimeout.Milliseconds()))
	var got delivery
	var body []byte
	for {
		err := retryRefused(ctx, func() (err error) {
			body, err = l.send(ctx, body[:0], pop)
			return err
		})
		if err != nil {
			return fmt.Errorf("pop: %w", err)
		}
		if err := got.read(body); err != nil {
			return err
		}
		if len(got.messages) == 0 {
			continue
		}
		ack := c.post("/api/v1/ack/batch", got.appendAckBatch(nil, ""))
		if err := retryRefused(ctx, func() error { return l.sendTimed(ctx, ack) }); err != nil {
			return fmt.Errorf("ack: %w", err)
		}
	}
}

func retryRefused(ctx context.Context, send func() error) error {
	for deadline := time.Now().Add(patience); ; {
		if err := send(); !errors.Is(err, errRefused) || time.Now().After(deadline) {
			return err
		}
		if err := settle(ctx, refusalPause); err != nil {
			return err
		}
	}
}

// saturate pushes for random clusters as fast as the gateways answer, until ctx ends or a request fails.
func (l *fleetLoad) saturate(ctx context.Context, g *errgroup.Group) {
	var pushes [][]byte
	for _, c := range l.clients {
		pushes = append(pushes, c.push1KB())
	}
	for range proxyConns {
		g.Go(func() error {
			for {
				if err := l.sendTimed(ctx, pushes[rand.IntN(len(pushes))]); err != nil && !errors.Is(err, errRefused) {
					return err
				}
			}
		})
	}
}

func (l *fleetLoad) sendTimed(ctx context.Context, request []byte) error {
	began := time.Now()
	if _, err := l.send(ctx, nil, request); err != nil {
		return err
	}
	took := time.Since(began)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latencies = append(l.latencies, took)
	return nil
}

func (l *fleetLoad) takeLatencies() []time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.latencies
	l.latencies = nil
	return all
}
