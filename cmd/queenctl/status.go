package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client/control"
	"github.com/queengate/queengate/wire"
)

// statusReport holds whatever the context's keys can see. A part that cannot be read is absent and listed as a problem.
type statusReport struct {
	URL      string              `json:"url"`
	Cluster  *queueTotals        `json:"cluster,omitempty"`
	Service  *wire.GatewayStatus `json:"service,omitempty"`
	Brokers  []cellBroker        `json:"brokers,omitempty"`
	Problems []string            `json:"problems"`
}

type queueTotals struct {
	Queues        int   `json:"queues"`
	Pending       int64 `json:"pending"`
	DeadLetters   int64 `json:"dead_letters"`
	RetainedBytes int64 `json:"retained_bytes"`
}

type cellBroker struct {
	Cell string `json:"cell"`
	wire.BrokerHealth
}

func (a *app) statusCommand() *cobra.Command {
	return command(a.target, "status", "Check the cluster and, with an operator key, the service", func(ctx context.Context, t target, _ []string) error {
		r := &statusReport{URL: cmp.Or(t.URL, t.AdminURL), Problems: []string{}}
		if t.hasKey() || t.OperatorKey == "" {
			if err := r.readCluster(ctx, a); err != nil {
				r.problemf("cluster: %v", err)
			}
		}
		if t.OperatorKey != "" {
			if err := r.readService(ctx, a); err != nil {
				r.problemf("admin API: %v", err)
			}
		}
		if err := a.print(r, r.rows()...); err != nil || len(r.Problems) == 0 {
			return err
		}
		return errors.New(strings.Join(r.Problems, "; "))
	})
}

func (r *statusReport) problemf(format string, args ...any) {
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

func (r *statusReport) readCluster(ctx context.Context, a *app) error {
	c, err := a.data()
	if err != nil {
		return err
	}
	queues, err := c.Queues(ctx)
	if err != nil {
		return err
	}
	r.Cluster = &queueTotals{Queues: len(queues)}
	for _, q := range queues {
		r.Cluster.Pending += q.Messages.Pending
		r.Cluster.DeadLetters += q.Messages.DeadLetter
		r.Cluster.RetainedBytes += q.RetainedBytes
	}
	return checkDatabase(ctx, a)
}

// checkDatabase returns the problem that /health reports. Queues can still be listed on a database that refuses writes.
func checkDatabase(ctx context.Context, a *app) error {
	t, h, err := a.connect()
	if err != nil {
		return err
	}
	if err := a.readKey(&t); err != nil {
		return err
	}
	defer h.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(t.URL, "/")+"/health", nil)
	if err != nil {
		return err
	}
	if t.Key != "" {
		req.Header.Set("Authorization", "Bearer "+t.Key)
	}
	if t.Cluster != "" {
		req.Header.Set(wire.HeaderActCluster, t.Cluster)
	}
	resp, err := h.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	// A refusal, such as a rate limit, says nothing about the database.
	var health struct{ Problem string }
	if json.NewDecoder(resp.Body).Decode(&health) == nil && health.Problem != "" {
		return errors.New(health.Problem)
	}
	return nil
}

// serviceStatusTimeout ends the wait for a gateway whose control database hangs.
const serviceStatusTimeout = 15 * time.Second

func (r *statusReport) readService(ctx context.Context, a *app) error {
	c, err := a.admin()
	if err != nil {
		return err
	}
	within, cancel := context.WithTimeout(ctx, serviceStatusTimeout)
	defer cancel()
	service, err := c.Status(within)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("no response within %v; check the gateway and its control database", serviceStatusTimeout)
	} else if e, ok := errors.AsType[*control.Error](err); ok && e.Code == wire.DatabaseUnavailable { // the gateway gave up first
		return fmt.Errorf("%w; check the gateway and its control database", err)
	} else if err != nil {
		return err
	}
	r.Service = &service
	if service.Redis.State == "degraded" {
		r.problemf("gateways cannot share their limits through Redis")
	}
	cells, err := control.Collect(c.Cells(ctx, largePages()))
	if err != nil {
		return err
	}
	cells = slices.DeleteFunc(cells, func(cell wire.Cell) bool { return cell.Status == "dead" })
	// Cells are asked concurrently, so that hung ones do not use up the time of the others.
	found, errs := make([][]wire.BrokerHealth, len(cells)), make([]error, len(cells))
	var asking sync.WaitGroup
	for i, cell := range cells {
		asking.Go(func() { found[i], errs[i] = control.Collect(c.Brokers(ctx, cell.Slug)) })
	}
	asking.Wait()
	for i, cell := range cells {
		brokers, err := found[i], errs[i]
		if err != nil {
			r.problemf("cell %s: %v", cell.Slug, err)
		} else if len(brokers) == 0 {
			r.problemf("cell %s has no brokers", cell.Slug)
		}
		for _, b := range brokers {
			r.Brokers = append(r.Brokers, cellBroker{cell.Slug, b})
			if b.State != "ready" {
				r.problemf("broker %s of cell %s: %s", b.Address, cell.Slug, strings.TrimSuffix(b.State+": "+b.Error, ": "))
			}
		}
	}
	return nil
}

func (r *statusReport) rows() []row {
	rows := []row{{"Server:", r.URL}}
	if c := r.Cluster; c != nil {
		rows = append(rows, row{"Cluster:", fmt.Sprintf("%s, %d pending, %s, %s stored",
			count(c.Queues, "queue"), c.Pending, count(c.DeadLetters, "dead letter"), roundedSize(c.RetainedBytes))})
	}
	if s := r.Service; s != nil {
		rows = append(rows,
			row{"Gateway:", fmt.Sprintf("%s, version %s, started %s", s.Gateway, s.Version, cell(s.StartedAt))},
			row{"Service:", fmt.Sprintf("%s, %s, %s", count(s.Tenants, "tenant"), count(s.Clusters, "cluster"), count(s.Cells, "cell"))},
			row{"Redis:", strings.ReplaceAll(s.Redis.State, "_", " ")},
		)
		for i, g := range s.Running {
			if i == 0 {
				rows = append(rows, row{}, row{"GATEWAY", "HOST", "STARTED", "VERSION"})
			}
			rows = append(rows, row{g.ID, g.Host, g.StartedAt, cmp.Or(g.Version, "0.11.0 or earlier")})
		}
		rows = append(rows, row{}, row{"CELL", "BROKER", "STATE", "SPOOLED", "VERSION"})
	}
	for _, b := range r.Brokers {
		rows = append(rows, row{b.Cell, b.Address, b.State, b.SpoolPending, b.Version})
	}
	return rows
}
