package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/internal/controlplane/demand"
	"github.com/queengate/queengate/wire"
)

const (
	historyReads   = 100
	historyReaders = 8
)

// limitHistory measures a day's history of a throttled cluster, and what constant reads of it do to another tenant.
func (w *world) limitHistory(ctx context.Context, d time.Duration) (s sample, err error) {
	system, err := w.startSystem(ctx, w.bin, upWithDefaults)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, system.stop()) }()
	if _, err := system.addTenant(ctx, "busy", 0, `{"max_msgs_per_sec":20,"msgs_burst":40}`); err != nil {
		return s, err
	}
	var busy uuid.UUID
	if err := system.db.QueryRow(ctx, "SELECT id FROM queengate.clusters WHERE slug = 'busy'").Scan(&busy); err != nil {
		return s, err
	}
	if err := recordDay(ctx, demand.NewRecorder(system.db), busy); err != nil {
		return s, err
	}
	// Unlike a tenant's key, an operator's has no budget of requests.
	c := system.up.Credentials
	operator, err := newTarget(system, c.GatewayURL, nil, "Authorization: Bearer "+c.OperatorKey+"\r\n")
	if err != nil {
		return s, err
	}
	reads := 0
	at := system.open()
	if err := operator.readHistories(func() bool { reads++; return reads <= historyReads }); err != nil {
		return s, err
	}
	cost := at.close(historyReads)
	isolation, err := system.besideHistories(ctx, operator, max(d, neighbourTime))
	s.figures = slices.Concat([]figure{{"CPU time of a day with its suggestion", "ms", ms(cost.ours + cost.postgres), 100, 100}}, isolation)
	return s, err
}

// readHistories reads the busy cluster's history as long as more reports true.
func (t *target) readHistories(more func() bool) error {
	c, err := t.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	request := t.get(wire.AdminPrefix + "/clusters/busy/limits/msgs/history?window=24h")
	for more() {
		status, body, err := c.do(request)
		if err != nil {
			return err
		}
		if status != 200 || !bytes.Contains(body, []byte(`"suggested":{`)) {
			return fmt.Errorf("history without a suggestion: %d %.200s", status, body)
		}
	}
	return nil
}

// besideHistories compares the pushes and previews of the demo cluster with and without readers of histories.
func (w *world) besideHistories(ctx context.Context, operator *target, d time.Duration) ([]figure, error) {
	if err := w.gateway.fill("victim", victimConns, victimConns); err != nil {
		return nil, err
	}
	pushesAlone, previewAlone, err := w.pushAndPreview(ctx, d)
	if err != nil {
		return nil, err
	}
	var done atomic.Bool
	var pushes []time.Duration
	var preview time.Duration
	err = side(historyReaders+1, func(i int) (err error) {
		if i < historyReaders {
			return operator.readHistories(func() bool { return !done.Load() })
		}
		defer done.Store(true)
		pushes, preview, err = w.pushAndPreview(ctx, d)
		return err
	})
	return append(isolationFigures(pushesAlone, pushes),
		figure{"median preview beside the noise", "ms", ms(preview), 0, 0},
		figure{"median preview alone", "ms", ms(previewAlone), 0, 0},
	), err
}

// pushAndPreview returns the times of steady pushes, and then the median time of a preview of the same cluster.
func (w *world) pushAndPreview(ctx context.Context, d time.Duration) (pushes []time.Duration, preview time.Duration, err error) {
	if pushes, err = w.gateway.steady(ctx, "victim", victimRate, d); err != nil {
		return nil, 0, err
	}
	c := w.up.Credentials
	api, err := control.New(control.Options{URL: c.GatewayURL, Key: c.OperatorKey})
	if err != nil {
		return nil, 0, err
	}
	previews := make([]time.Duration, 100)
	for i := range previews {
		began := time.Now()
		if _, err := api.PreviewCluster(ctx, c.Cluster, wire.ClusterPatch{Overrides: wire.Limits{"max_req_per_sec": new(10.0)}}); err != nil {
			return nil, 0, err
		}
		previews[i] = time.Since(began)
	}
	preview, _ = percentiles(previews)
	return pushes, preview, nil
}
