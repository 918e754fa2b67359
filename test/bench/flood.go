package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/controlplane/bootstrap"
)

// The message rate and burst of the plan free.
const freeRate, freeBurst = 20, 100

// floodLease is the lease of the flooding tenant's job, which its worker must renew several times during a flood.
const floodLease = 3 * time.Second

// addFloodCases adds the cases in which a tenant on the plan free retries every refusal at once.
func (w *world) addFloodCases(g *group) {
	for _, c := range []struct {
		name, what string
		flood      flood
	}{
		{"64", "small pushes on 64 connections", flood{Conns: 64}},
		{"500", "small pushes on 500 connections", flood{Conns: 500}},
		{"1900", "small pushes on 1,900 connections", flood{Conns: 1900}},
		{"4500", "small pushes on 4,500 connections that start together", flood{Conns: 4500}},
		{"identical", "one identical push on 1,900 connections", flood{Conns: 1900, Identical: true}},
		{"100kb", "pushes of 100 kB on 64 connections", flood{Conns: 64, Bytes: 100_000}},
		{"15mb", "pushes of 15 MB on 16 connections", flood{Conns: 16, Bytes: 15_000_000}},
		{"nethttp", "small pushes from net/http on 500 connections", flood{Conns: 500, Client: "net/http"}},
		{"reconnect", "small pushes from 64 clients that connect for each", flood{Conns: 64, Reconnect: true}},
		{"reconnect-500", "small pushes from 500 clients that connect for each", flood{Conns: 500, Reconnect: true}},
		{"revoked", "small pushes with an unknown key on 500 connections", flood{Conns: 500, Key: "qk_live_revoked"}},
		{"kafka", "Kafka producers on 500 connections that ignore throttling", flood{Conns: 500, Client: "kafka"}},
		{"kafka-large", "Kafka producers on 64 connections with a record of 1 MB", flood{Conns: 64, Client: "kafka", Bytes: 1_000_000}},
	} {
		g.cases = append(g.cases, kase{"flood-" + c.name, "beside " + c.what, func(ctx context.Context, d time.Duration) (sample, error) {
			return w.disturbByFlood(ctx, max(d, neighbourTime), c.flood)
		}})
	}
}

// disturbByFlood measures a quiet tenant's time from push to handler, alone and from the start of a flood.
func (w *world) disturbByFlood(ctx context.Context, d time.Duration, f flood) (s sample, err error) {
	key, err := w.addFreeTenant(ctx)
	if err != nil {
		return s, err
	}
	quiet, err := w.newSDK(w.up.Credentials.APIKey)
	if err != nil {
		return s, err
	}
	defer quiet.Close()
	alone, err := deliveryTimes(ctx, quiet, 2*time.Second, func() error { return nil })
	if err != nil {
		return s, err
	}
	finishJob, err := w.startLongJob(ctx, key)
	if err != nil {
		return s, err
	}
	var (
		counts   floodCounts
		cpu      *window
		stop     = func() error { return nil }
		profiled func() error
	)
	beside, err := deliveryTimes(ctx, quiet, d, func() (err error) {
		cpu, profiled = w.open(), w.profile(w.up.Credentials.OpsURL, d)
		stop, err = w.startFlood(f, key, &counts)
		return err
	})
	if cpu == nil {
		return s, errors.Join(err, finishJob())
	}
	used := cpu.close(1)
	lost := finishJob()
	if err = errors.Join(err, profiled(), stop()); err != nil {
		return s, err
	}
	seconds := 1 / used.rate
	s.figures = append(delayFigures("time from push to handler", alone, beside),
		figure{"CPU of queengate", "cores", used.ours.Seconds() / seconds, 0, 0},
		figure{"refusals", "per second", float64(counts.refused) / seconds, 0, 0},
		figure{"accepted, of what the plan allows", "parts", float64(counts.accepted) / (freeBurst + freeRate*seconds), 0, 0},
		figure{"leases that the flooding tenant lost", "", map[bool]float64{true: 1}[lost != nil], 0, 0},
	)
	return s, w.awaitIdle(ctx)
}

// addFreeTenant creates a tenant on the plan free, whose limits are all unused, and returns its key.
func (w *world) addFreeTenant(ctx context.Context) (key string, err error) {
	slug := fresh("free")
	made, err := bootstrap.Bootstrap(ctx, w.db, bootstrap.Request{Tenant: slug, Cluster: slug, Plan: "free", Cell: "local", Keys: bootstrap.DefaultKeys()})
	if err != nil {
		return "", err
	}
	return string(made.Keys[slices.IndexFunc(made.Keys, func(k bootstrap.Key) bool { return k.Name == "full" })].Plaintext), nil
}

// newSDK returns a client that reaches the gateway over TLS.
func (w *world) newSDK(key string) (*client.Client, error) {
	return client.New(client.Options{
		URLs: []string{"https://" + w.gatewayTLS.addr}, Key: key, Logger: slog.New(slog.DiscardHandler),
		HTTPClient: &http.Client{Transport: &http.Transport{TLSClientConfig: w.gatewayTLS.tls, MaxIdleConnsPerHost: 128}},
	})
}

// deliveryTimes pushes at quietRate for d, however long the responses take, and returns each message's time from when it was due
// until its handler ran. It calls begin once the worker is ready.
func deliveryTimes(ctx context.Context, c *client.Client, d time.Duration, begin func() error) (took []time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, d+patience)
	queue, n := fresh("quiet"), int(d.Seconds()*quietRate)
	arrived := make(chan time.Duration)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	failed := make(chan error, n+2)
	push := func(due time.Time) {
		running.Go(func() {
			if _, err := c.Push(ctx, client.Item{Queue: queue, Payload: due.UnixNano()}); err != nil {
				failed <- err
			}
		})
	}
	running.Go(func() {
		failed <- c.Consume(ctx, queue, func(_ context.Context, m *client.Message) error {
			due, err := strconv.ParseInt(string(m.Data), 10, 64)
			select {
			case arrived <- time.Since(time.Unix(0, due)):
			case <-ctx.Done():
			}
			return err
		}, client.ConsumeOptions{PopOptions: client.PopOptions{Batch: 100}})
	})
	push(time.Now()) // it creates the queue, and is not counted
	for len(took) <= n {
		select {
		case err := <-failed:
			return nil, fmt.Errorf("%d of %d messages arrived: %w", len(took), n, errors.Join(err, ctx.Err()))
		case t := <-arrived:
			if took = append(took, t); len(took) > 1 {
				continue
			}
		}
		if err := begin(); err != nil {
			return nil, err
		}
		running.Go(func() {
			for due, i := time.Now(), 0; i < n && sleepUntil(ctx, due) == nil; due, i = due.Add(time.Second/quietRate), i+1 {
				push(time.Now())
			}
		})
	}
	return took[1:], nil
}

// startLongJob starts a handler that runs until finish is called. finish returns an error if the job has lost its lease.
func (w *world) startLongJob(ctx context.Context, key string) (finish func() error, err error) {
	c, err := w.newSDK(key)
	if err != nil {
		return nil, err
	}
	// The second message creates the topic of the Kafka floods.
	if _, err := c.Push(ctx, client.Item{Queue: "long", Payload: 1}, client.Item{Queue: "flood", Payload: 1}); err != nil {
		c.Close()
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	started, done, ended := make(chan struct{}, 1), make(chan struct{}), make(chan error, 1)
	var lost atomic.Bool
	go func() {
		ended <- c.Consume(ctx, "long", func(lease context.Context, m *client.Message) error {
			if m.DeliveryAttempt == 1 {
				started <- struct{}{}
			}
			select {
			case <-done:
			case <-lease.Done():
				lost.Store(true)
			}
			return nil
		}, client.ConsumeOptions{PopOptions: client.PopOptions{Lease: floodLease}})
	}()
	finish = func() error {
		var err error
		if lost.Load() {
			err = errors.New("the job has lost its lease")
		}
		close(done)
		cancel()
		<-ended // by the cancellation
		c.Close()
		return err
	}
	select {
	case <-started:
		return finish, nil
	case <-time.After(patience):
		return nil, errors.Join(errors.New("the long job has not started"), finish())
	}
}

// startFlood runs a flood in a process of its own. counts is valid after stop.
func (w *world) startFlood(f flood, key string, counts *floodCounts) (stop func() error, err error) {
	if f.Addr, f.CA = w.gatewayTLS.addr, w.up.Credentials.CAFile; f.Client == "kafka" {
		f.Addr = w.up.Credentials.KafkaAddr
	}
	if f.Key == "" {
		f.Key = key
	}
	text, err := json.Marshal(f)
	if err != nil {
		return nil, err
	}
	return startSender(floodVariable, text, counts)
}
