package tracing

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/queengate/queengate/internal/fair"
)

const (
	queueSpans = 8192            // ended and not yet sent, beyond which those of the cluster with the most are dropped
	batchSpans = 512             // sent at once
	batchPause = 2 * time.Second // the longest that an ended span waits for company
)

// outlet is the way from ended spans to the collector. The SDK's own batch processor starts a goroutine where it is made,
// keeps its number of drops to itself and tells failures to a global handler, so it is not used.
type outlet struct {
	log      *slog.Logger
	exporter sdk.SpanExporter
	timeout  time.Duration
	ready    chan struct{} // a whole batch is queued

	mu    sync.Mutex // guards queue
	queue *fair.Map[string, *queuedSpan, struct{}]

	exported, dropped, failed prometheus.Counter

	failing bool // the last batch did; of run's goroutine
}

type queuedSpan struct{ sdk.ReadOnlySpan }

func newOutlet(log *slog.Logger, exporter sdk.SpanExporter, timeout time.Duration, reg prometheus.Registerer) *outlet {
	spans := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "queengate_tracing_spans_total",
		Help: "Finished spans: exported, dropped because the collector is slow, or failed.",
	}, []string{"outcome"})
	reg.MustRegister(spans)
	return &outlet{
		log: log, exporter: exporter, timeout: timeout, ready: make(chan struct{}, 1),
		queue:    fair.NewMap[string, *queuedSpan, struct{}](queueSpans, 0),
		exported: spans.WithLabelValues("exported"), dropped: spans.WithLabelValues("dropped"), failed: spans.WithLabelValues("failed"),
	}
}

// OnStart implements sdk.SpanProcessor.
func (*outlet) OnStart(context.Context, sdk.ReadWriteSpan) {}

// OnEnd implements sdk.SpanProcessor. It never waits.
func (o *outlet) OnEnd(s sdk.ReadOnlySpan) {
	if !s.SpanContext().IsSampled() {
		return
	}
	cluster := clusterOf(s)
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, full := o.queue.Add(cluster, &queuedSpan{s}, struct{}{}); full {
		o.dropped.Inc()
	}
	o.signalLocked()
}

func (o *outlet) signalLocked() {
	if o.queue.Len() >= batchSpans {
		select {
		case o.ready <- struct{}{}:
		default:
		}
	}
}

// take removes the oldest spans from the queue, up to a batch. It takes none if there are fewer than least.
func (o *outlet) take(least int) (batch []sdk.ReadOnlySpan) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queue.Len() < least {
		return nil
	}
	for s := range o.queue.OldestFirst {
		o.queue.Remove(s)
		if batch = append(batch, s.ReadOnlySpan); len(batch) == batchSpans {
			break
		}
	}
	o.signalLocked()
	return batch
}

// Shutdown implements sdk.SpanProcessor; run sees to the end.
func (*outlet) Shutdown(context.Context) error { return nil }

// ForceFlush implements sdk.SpanProcessor.
func (*outlet) ForceFlush(context.Context) error { return nil }

// run sends until ctx ends, and then what is there.
func (o *outlet) run(ctx context.Context) error {
	sending := context.WithoutCancel(ctx) // a stop does not break off what is on its way
	pause := time.NewTimer(batchPause)
	defer pause.Stop()
	for ctx.Err() == nil {
		select {
		case <-o.ready:
			o.send(sending, o.take(batchSpans))
		case <-pause.C:
			o.send(sending, o.take(1))
			pause.Reset(batchPause)
		case <-ctx.Done():
		}
	}
	return o.finish(sending)
}

// finish sends what has ended so far, within the time of one batch, and closes the exporter.
func (o *outlet) finish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	for batch := o.take(1); batch != nil; batch = o.take(1) {
		o.send(ctx, batch)
	}
	// It holds no more than idle connections, and what is unsent by now is counted.
	_ = o.exporter.Shutdown(ctx)
	return nil
}

// send hands a batch to the collector. A failure is told once per outage.
func (o *outlet) send(ctx context.Context, batch []sdk.ReadOnlySpan) {
	if len(batch) == 0 {
		return
	}
	n := float64(len(batch))
	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	err := o.exporter.ExportSpans(ctx, batch)
	switch {
	case err == nil && o.failing:
		o.log.Info("trace export works again")
	case err != nil && !o.failing:
		o.log.Warn("cannot export traces; dropping spans until the collector recovers", "err", err)
	}
	if o.failing = err != nil; o.failing {
		o.failed.Add(n)
	} else {
		o.exported.Add(n)
	}
}
