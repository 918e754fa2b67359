package engine_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/engine"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// The tests are not parallel: each checks that its engines leave no goroutine.

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func checkLeaks(t *testing.T) {
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, before) })
}

func start(t *testing.T, cfg engine.Config) *engine.Engine {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel() // must not stop the engine
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	e := must(engine.Start(ctx, cfg))
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}

func listen() net.Listener { return must(net.Listen("tcp", "127.0.0.1:0")) }

var waiting = client.PopOptions{Wait: time.Minute}

func TestEnginesShareOnlyTheirDatabase(t *testing.T) {
	shared, separate := pgtest.DSN(t), pgtest.DSN(t, migrations.Broker)
	checkLeaks(t)
	var a, b *engine.Engine
	var starting sync.WaitGroup // both migrate the empty database
	starting.Go(func() { a = start(t, engine.Config{DSN: shared, Listener: listen()}) })
	starting.Go(func() { b = start(t, engine.Config{DSN: shared, Listener: listen()}) })
	starting.Wait()
	ctx, other := t.Context(), start(t, engine.Config{DSN: separate}).Client()

	must(0, a.Client().Ephemeral("e").Push(ctx, "", 1))
	if got := must(b.Client().Ephemeral("e").Pop(ctx, client.EphemeralPopOptions{})); len(got) != 1 {
		t.Errorf("the second engine popped %d ephemeral messages, want 1", len(got))
	}
	must(a.Client().Push(ctx, client.Item{Queue: "q", Payload: strings.Repeat("x", 1<<20)}))
	must(0, a.Close())
	if got := must(other.Pop(ctx, "q", client.PopOptions{})); len(got) != 0 {
		t.Error("a message reached another database")
	}
	if got := must(b.Client().Pop(ctx, "q", waiting)); len(got) != 1 {
		t.Errorf("the second engine popped %d messages, want 1", len(got))
	}
}

func TestEngineServesEveryFeature(t *testing.T) {
	dsn := pgtest.DSN(t, migrations.Broker)
	checkLeaks(t)
	e := start(t, engine.Config{DSN: dsn, SkipMigrations: true})
	ctx, c := t.Context(), e.Client()

	// One value passes through a timer, a stream, KV and an ephemeral queue.
	must(c.Schedule(ctx, client.Timer{Key: "k", Item: client.Item{Queue: "due", Payload: 7}}))
	fired := must(c.Pop(ctx, "due", waiting))
	stream := must(c.RegisterStream(ctx, wire.StreamRegistration{Name: "s", SourceQueue: "due", ConfigHash: "v1"}))
	must(stream.Cycle(fired).Set("last", fired[0].Data).Commit(ctx))
	state := must(stream.State(ctx, fired[0].PartitionID, wire.StateRequest{}))
	must(c.KV("n").Put(ctx, "k", state.Rows[0].Value, time.Hour))
	must(0, c.Ephemeral("e").Push(ctx, "", must(c.KV("n").Get(ctx, "k")).Value))
	if got := must(c.Ephemeral("e").Pop(ctx, client.EphemeralPopOptions{})); len(got) != 1 || string(got[0].Payload) != "7" {
		t.Errorf("got %+v, want the payload 7", got)
	}
	if len(must(e.Metrics().Gather())) == 0 {
		t.Error("no metrics")
	}
}

func TestEngineDelaysRetriesAndReportsCodes(t *testing.T) {
	dsn := pgtest.DSN(t, migrations.Broker)
	checkLeaks(t)
	ctx, c := t.Context(), start(t, engine.Config{DSN: dsn, SkipMigrations: true}).Client()
	const delay = 200 * time.Millisecond
	options := client.QueueOptions{RetryBackoff: new(time.Hour), RetryBackoffMax: new(2 * time.Hour), MaxDeliveries: new(5)}
	if o := must(c.Configure(ctx, "q", options)); o.RetryBackoffMs != 3_600_000 || o.RetryBackoffMaxMs != 7_200_000 || o.MaxDeliveries != 5 {
		t.Errorf("options %+v", o)
	}
	must(c.Push(ctx, client.Item{Queue: "q", Payload: 1}))
	first, begin := must(c.Pop(ctx, "q", waiting)), time.Now()
	nack := client.Settlement{Message: &first[0], Status: client.Failed, Delay: delay}
	must(c.Settle(ctx, nack))
	second := must(c.Pop(ctx, "q", waiting))
	if len(second) != 1 || second[0].DeliveryAttempt != 2 || time.Since(begin) < delay {
		t.Fatalf("got %+v after %s", second, time.Since(begin))
	}
	if results, _ := c.Settle(ctx, nack); results[0].Code != wire.InvalidLease {
		t.Errorf("an ack under the old lease: %+v", results)
	}
	_, err := c.Transaction().Settle(nack).Commit(ctx)
	if e, ok := errors.AsType[*client.TransactionError](err); !ok || e.Code != wire.InvalidLease {
		t.Errorf("a transaction under the old lease: %v", err)
	}
	must(0, c.Nack(ctx, "down", second...))
	if got := must(c.Pop(ctx, "q", client.PopOptions{})); len(got) != 0 {
		t.Error("the message came back during its backoff")
	}
}

func TestCloseEndsWaitingPopsAndFreesTheSpool(t *testing.T) {
	cfg := engine.Config{DSN: pgtest.DSN(t, migrations.Broker), SpoolDir: t.TempDir(), Listener: listen()}
	checkLeaks(t)
	e := start(t, cfg)
	remote := must(client.New(client.Options{URLs: []string{"http://" + cfg.Listener.Addr().String()}}))
	defer remote.Close()
	must(remote.Push(t.Context(), client.Item{Queue: "q"}))
	var pops sync.WaitGroup
	for group, c := range map[string]*client.Client{"local": e.Client(), "remote": remote} {
		pops.Go(func() {
			options := client.PopOptions{Group: group, Wait: time.Hour, SubscriptionFrom: time.Now().Add(time.Minute)}
			if got, err := c.Pop(t.Context(), "q", options); err != nil || len(got) > 0 {
				t.Errorf("%s pop: %v, %v", group, got, err)
			}
		})
	}
	for len(must(remote.Groups(t.Context()))) < 2 && !t.Failed() { // a group is listed once its pop has arrived
		time.Sleep(10 * time.Millisecond)
	}
	must(0, e.Close())
	pops.Wait()
	<-e.Done()
	if _, err := e.Client().Push(t.Context(), client.Item{Queue: "q"}); !errors.Is(err, net.ErrClosed) {
		t.Errorf("push after Close: %v", err)
	}
	cfg.Listener = nil
	start(t, cfg)
}

// publicListener is a loopback listener that reports the address of all interfaces.
type publicListener struct{ net.Listener }

func (l publicListener) Addr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4zero, Port: l.Listener.Addr().(*net.TCPAddr).Port}
}

func TestAListenerBeyondLoopbackMustBeAnonymous(t *testing.T) {
	cfg := engine.Config{DSN: pgtest.DSN(t, migrations.Broker), Listener: publicListener{listen()}}
	if _, err := engine.Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "set Broker.Anonymous") {
		t.Errorf("got %v, want an error that names Broker.Anonymous", err)
	}
	cfg.Listener, cfg.Broker.Anonymous = publicListener{listen()}, true
	must(start(t, cfg).Client().Push(t.Context(), client.Item{Queue: "q"}))
}

func TestFailedStartNamesTheCauseAndLeavesNothing(t *testing.T) {
	empty, dir := pgtest.DSN(t), t.TempDir()
	checkLeaks(t)
	closed := listen()
	must(0, closed.Close())
	for want, cfg := range map[string]engine.Config{
		"DSN is empty":      {},
		"MaxConns":          {DSN: empty, MaxConns: 1},
		"Tenancy":           {DSN: empty, Broker: broker.Config{Tenancy: true}},
		"subscription_mode": {DSN: empty, Broker: broker.Config{SubscriptionMode: "old"}},
		"migrate":           {DSN: empty, SkipMigrations: true},
		"refused":           {DSN: "postgres://" + closed.Addr().String()},
	} {
		cfg.SpoolDir, cfg.Listener = dir, listen()
		if _, err := engine.Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
		if cfg.Listener.Close() == nil {
			t.Errorf("%s: the listener was left open", want)
		}
	}
}
