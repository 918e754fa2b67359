package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/testkit/launch"
)

const (
	watchedClusters = 1000
	watchSettle     = 150 * time.Second // for the polls to start, and the set-up's deliveries to stop counting as activity
	watchWindow     = 3 * time.Minute   // at least; the period of the slowest other upkeep
	// firstReadings is how long the gateway takes to read every cluster once, at 50 per check.
	firstReadings = 6 * time.Minute
	// meanQuietInterval is the mean time after which a quiet cluster is read again.
	meanQuietInterval = 45 * time.Minute
)

// watching measures what the checks for findings add to the cost of quiet clusters, whose admins get email.
func (w *world) watching() group {
	start := func(ctx context.Context, bin, data string) (*launch.Process, error) {
		// Quiet clusters cause no email, so no server has to listen.
		return upWithStatementStatistics(ctx, bin, data,
			"QUEENGATE_LOGIN_PUBLIC_URL=http://localhost", "QUEENGATE_SMTP_ADDR=127.0.0.1:1", "QUEENGATE_SMTP_FROM=bench@example.com")
	}
	measure := func(ctx context.Context, d time.Duration) (sample, error) {
		return w.withIdleTenants(ctx, start, watchedClusters, func(ctx context.Context, r *tenantLoad) (sample, error) {
			return r.w.measureWatching(ctx, max(d, watchWindow))
		})
	}
	return group{
		name: "findings", alone: true, once: []string{"quiet-clusters"},
		cases: []kase{{"quiet-clusters", "watching 1,000 clusters with one parked poll each for findings", measure}},
	}
}

// measureWatching compares three windows: without checks, while every cluster is read for the first time, and afterwards.
// The last has no second reading yet, so the total adds their cost from the second window.
func (w *world) measureWatching(ctx context.Context, d time.Duration) (s sample, err error) {
	// A gateway checks nothing while somebody else holds the lease.
	const takeLease = "UPDATE queengate.leases SET holder = 'bench', until = 'infinity' WHERE task = 'finding_checks'"
	if _, err := w.db.Exec(ctx, takeLease); err != nil {
		return s, err
	}
	if err := settle(ctx, watchSettle); err != nil {
		return s, err
	}
	unwatched, err := w.costPerSecond(ctx, d)
	if err != nil {
		return s, err
	}
	if _, err := w.db.Exec(ctx, `SET LOCAL statement_timeout = 0;
		SELECT queengate.create_user(tenant_id, slug || '@example.com') FROM queengate.clusters WHERE slug LIKE 'soak-%';
		SELECT queengate.grant_cluster_role(id, slug || '@example.com', 'admin') FROM queengate.clusters WHERE slug LIKE 'soak-%';
		UPDATE queengate.leases SET until = now() WHERE task = 'finding_checks'`); err != nil {
		return s, err
	}
	first, err := w.costPerSecond(ctx, firstReadings)
	if err != nil {
		return s, err
	}
	quiet, err := w.costPerSecond(ctx, d)
	if err != nil {
		return s, err
	}
	readings := first.readings * firstReadings.Seconds()
	if readings < 0.99*watchedClusters {
		return s, fmt.Errorf("only %.0f of %d clusters were read", readings, watchedClusters)
	}
	add := func(name, unit string, of func(watchCost) float64) {
		repeated := (of(first) - of(quiet)) * firstReadings.Seconds() / meanQuietInterval.Seconds()
		s.figures = append(s.figures,
			figure{name: name + ", unwatched", unit: unit, value: of(unwatched)},
			figure{name: name + ", first readings", unit: unit, value: of(first)},
			figure{name: name + ", watched", unit: unit, value: of(quiet)},
			figure{name: name + ", added with repeated readings", unit: unit, value: of(quiet) - of(unwatched) + repeated})
	}
	add("CPU of gateway and broker", "% of a core", func(c watchCost) float64 { return 100 * c.ours })
	add("CPU of PostgreSQL", "% of a core", func(c watchCost) float64 { return 100 * c.postgres })
	add("SQL statements", "1/min", func(c watchCost) float64 { return 60 * c.statements })
	add("broker requests other than pops", "1/min", func(c watchCost) float64 { return 60 * c.requests })
	add("clusters read", "1/min", func(c watchCost) float64 { return 60 * c.readings })
	return s, nil
}

// watchCost is per second, with CPU time in seconds.
type watchCost struct{ ours, postgres, statements, requests, readings float64 }

func (w *world) costPerSecond(ctx context.Context, d time.Duration) (watchCost, error) {
	before, err := w.costSoFar(ctx)
	if err := errors.Join(err, settle(ctx, d)); err != nil {
		return watchCost{}, err
	}
	after, err := w.costSoFar(ctx)
	s := d.Seconds()
	return watchCost{
		(after.ours - before.ours) / s, (after.postgres - before.postgres) / s, (after.statements - before.statements) / s,
		(after.requests - before.requests) / s, (after.readings - before.readings) / s,
	}, err
}

func (w *world) costSoFar(ctx context.Context) (c watchCost, err error) {
	ours, postgres := w.cpu()
	c.ours, c.postgres = ours.Seconds(), postgres.Seconds()
	metrics, err := (&lone{ops: strings.TrimPrefix(w.up.Credentials.OpsURL, "http://")}).get("/metrics")
	for line := range strings.Lines(metrics) {
		value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndex(line, " ")+1:]), 64) // comments match neither case
		switch {
		case strings.HasPrefix(line, "queengate_broker_requests_total{") && !strings.Contains(line, "/pop"):
			c.requests += value
		case strings.HasPrefix(line, `queengate_finding_checks_total{result="ok"}`):
			c.readings += value
		}
	}
	return c, errors.Join(err, w.db.QueryRow(ctx, "SELECT sum(calls)::float8 FROM pg_stat_statements").Scan(&c.statements))
}
