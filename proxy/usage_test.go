package proxy

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/protocol/usagewire"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/internal/usage"
	"github.com/queengate/queengate/quota/meter"
	"github.com/queengate/queengate/wire"
)

// changingCell is a broker that lists the given changes, and counts the tenants that it is asked to measure.
type changingCell struct {
	changes  atomic.Pointer[usagewire.Changes] // nil: listing them fails
	failing  atomic.Bool
	measured atomic.Int64
}

func (c *changingCell) serve(ctx *fasthttp.RequestCtx) {
	var req struct {
		wire.UsageQuestion
		usagewire.ChangesRequest
	}
	if json.Unmarshal(ctx.PostBody(), &req) != nil {
		ctx.SetStatusCode(204) // a pop
		return
	}
	var usage wire.UsageAnswer
	for _, tenant := range req.Tenants {
		c.measured.Add(1)
		usage.Tenants = append(usage.Tenants, wire.TenantUsage{Tenant: tenant, RetainedBytes: 1, ComputedAt: time.Now()})
	}
	var resp any = usage
	fails := c.failing.Load()
	if req.ChangedSince != nil {
		changes := c.changes.Load()
		resp, fails = changes, changes == nil
	}
	if json.NewEncoder(ctx).Encode(resp) != nil || fails {
		ctx.SetStatusCode(500)
	}
}

func TestPollingClusterIsMeasuredOnlyAfterAChange(t *testing.T) {
	t.Parallel()
	for name, task := range map[string]func(*Gateway, time.Time){
		"quota":   func(g *Gateway, now time.Time) { g.storage.Measure(t.Context(), now) },
		"billing": func(g *Gateway, now time.Time) { g.biller.SampleStorage(t.Context(), false, now) },
	} {
		cell, now := new(changingCell), time.Now()
		w := setup(t, options{broker: cell.serve, contents: func(w *world) { w.cluster.Limits.MaxRetainedBytes = one(int64(1000)) }})
		journal, err := meter.OpenJournal(slog.New(slog.DiscardHandler), nil, "", "1", prometheus.NewRegistry())
		if err != nil {
			t.Fatal(err)
		}
		w.gateway.MeterTo(journal)
		if r := w.ask(w.head("GET", "/api/v1/pop/queue/q")); r.StatusCode != 204 {
			t.Fatalf("got %d %q", r.StatusCode, r.body)
		}
		next := usagewire.Cursor{ServerStart: 1}
		only := func(tenants ...uuid.UUID) *usagewire.Changes {
			return &usagewire.Changes{Changed: tenants, Complete: true, Next: next}
		}
		want := func(n int64, when string, changes *usagewire.Changes) {
			t.Helper()
			cell.changes.Store(changes)
			cell.measured.Store(0)
			if task(w.gateway, now); cell.measured.Load() != n {
				t.Errorf("%s, %s: got %d measurements, want %d", name, when, cell.measured.Load(), n)
			}
		}
		want(1, "at first", only())
		want(0, "after a neighbour's change", only(w.other.BrokerTenant))
		want(1, "after a failover", &usagewire.Changes{Next: next})
		cell.failing.Store(true)
		want(1, "after its own change", only(w.cluster.BrokerTenant))
		cell.failing.Store(false)
		want(1, "after a failed measurement", only())
		want(0, "without a change", only())

		raised := *w.cluster
		raised.Limits.MaxRetainedBytes, w.contents.Clusters[0] = one(int64(2000)), &raised
		w.publish()
		want(1, "under a new limit", only())
		now = now.Add(usage.RemeasureInterval)
		w.gateway.loads.Cluster(raised.ID).TouchRead(now)
		want(1, "in the next period", only())
		for range 2 {
			want(1, "while the cell cannot list changes", nil)
		}
		want(1, "once it lists them again", only())
		w.gateway.loads.Cluster(raised.ID).Touch(now)
		for range 2 {
			want(1, "after a write", only())
		}
	}
}

// A cluster's storage is measured before its first push is checked, and regularly from then on.
func TestStorageUsageIsMeasuredPeriodically(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		contents: func(w *world) { w.cluster.Limits.MaxRetainedBytes = one(int64(1000)) },
	})
	var retained atomic.Int64
	h := fasthttp.RequestHandler(func(ctx *fasthttp.RequestCtx) {
		if string(ctx.Path()) == "/internal/v1/tenants/usage" {
			ctx.SetBodyString(fmt.Sprintf(`{"tenants":[{"tenant":"%s","retained_bytes":%d,"queues":1,"computed_at":"%s"}]}`,
				w.cluster.BrokerTenant, retained.Load(), time.Now().UTC().Format(time.RFC3339Nano)))
			return
		}
		ctx.SetStatusCode(201)
	})
	w.broker.handler.Store(&h)
	asked := func() {
		t.Helper()
		r := await(t, w.broker.seen)
		if r.method != "POST" || r.body != `{"tenants":["`+w.cluster.BrokerTenant.String()+`"]}` || r.header("Authorization") == "" {
			t.Errorf("the broker was asked %+v", r)
		}
	}
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
		t.Fatalf("got %d %q", r.StatusCode, r.body)
	}
	asked()
	await(t, w.broker.seen)
	retained.Store(5000)
	w.gateway.storage.Measure(context.Background(), time.Now())
	asked()
	if r := w.ask(w.push(aPush)); r.StatusCode != 403 || r.code() != "storage_quota_exceeded" {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
}

// Cells are asked side by side, so one that does not answer delays no other.
func TestACellThatHangsDelaysNoOther(t *testing.T) {
	t.Parallel()
	var second *scripted
	w := setup(t, options{contents: func(w *world) {
		second = newScripted(t, nil)
		w.contents.Cells = append(w.contents.Cells, &plans.Cell{Slug: "c2", BaseURL: "http://" + second.address, Status: "active"})
		w.cluster.Limits.MaxRetainedBytes, w.other.Limits.MaxRetainedBytes = one(int64(1000)), one(int64(1000))
		w.other.Cell = "c2"
	}})
	hold := make(chan struct{})
	release := sync.OnceFunc(func() { close(hold) })
	defer release()
	hangs := fasthttp.RequestHandler(func(ctx *fasthttp.RequestCtx) { <-hold })
	for _, b := range []*scripted{w.broker, second} {
		b.handler.Store(&hangs)
	}
	for _, c := range w.contents.Clusters {
		w.gateway.loads.Cluster(c.ID).Touch(time.Now())
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.gateway.storage.Measure(context.Background(), time.Now())
	}()
	await(t, w.broker.seen)
	await(t, second.seen)
	release()
	await(t, ended)
}

// A gateway that starts with a cluster over its cap does not let pushes through until it has asked in its turn.
func TestAFullClusterIsRefusedFromTheFirstPush(t *testing.T) {
	t.Parallel()
	w := setup(t, options{
		contents: func(w *world) { w.cluster.Limits.MaxRetainedBytes = one(int64(1000)) },
	})
	h := fasthttp.RequestHandler(func(ctx *fasthttp.RequestCtx) {
		ctx.SetBodyString(`{"tenants":[{"tenant":"` + w.cluster.BrokerTenant.String() + `","retained_bytes":1000,"queues":1,"computed_at":"` +
			time.Now().UTC().Format(time.RFC3339Nano) + `"}]}`)
	})
	w.broker.handler.Store(&h)
	if r := w.ask(w.push(aPush)); r.StatusCode != 403 || r.code() != "storage_quota_exceeded" {
		t.Errorf("got %d %q", r.StatusCode, r.body)
	}
}

// Nobody is asked about clusters that have no cap on what they retain.
func TestClustersWithoutACapAreNotMeasured(t *testing.T) {
	t.Parallel()
	w := setup(t, options{})
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
		t.Fatalf("got %d %q", r.StatusCode, r.body)
	}
	await(t, w.broker.seen)
	w.gateway.storage.Measure(context.Background(), time.Now())
	select {
	case r := <-w.broker.seen:
		t.Errorf("the broker was asked %+v", r)
	default:
	}
}
