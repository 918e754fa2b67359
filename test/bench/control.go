package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/wire"
)

// controlClusters is how many clusters the control group creates, each with its own tenant, admin and key.
const controlClusters = 10_000

// controlLists are the list calls that are timed. The searches find their rows last, or never.
var controlLists = []string{
	"/clusters", "/clusters?limit=1000", "/clusters?q=t9999", "/clusters?status=paused", "/clusters?tenant=t5000",
	"/tenants", "/tenants?q=t9999", "/plans", "/cells", "/clusters/t5000/keys", "/users", "/users?q=t9999", "/jobs",
	"/audit", "/audit?tenant=t5000", "/audit?action=plan_changed", "/audit?q=nothing",
}

// control measures the admin API and a large gateway on systems of their own, so that their clusters do not weigh on the other groups.
func (w *world) control() group {
	with := func(ctx context.Context, f func(controlSystem) error) error {
		up, err := launch.Up(ctx, w.bin, filepath.Join(filepath.Dir(w.data), "control"), nil)
		if err != nil {
			return err
		}
		defer up.Kill()
		return errors.Join(f(controlSystem{up.Credentials}), up.Stop(ctx))
	}
	filled := false
	measure := func(ctx context.Context, d time.Duration) (out sample, err error) {
		if !filled {
			if err := with(ctx, func(s controlSystem) error { return s.fill(ctx) }); err != nil {
				return out, err
			}
			filled = true
		}
		err = with(ctx, func(s controlSystem) (err error) {
			out.figures, err = s.measure(ctx, d)
			return err
		})
		return out, err
	}
	return group{
		name: "control", alone: true,
		cases: []kase{
			{"admin-api", fmt.Sprintf("%d clusters on one plan, 95th percentiles", controlClusters), measure},
			{"large-gateway", fmt.Sprintf("a gateway with %d clusters, each with a tenant, an admin and two keys", largeGatewayClusters), w.largeGateway},
		},
	}
}

type controlSystem struct{ launch.Credentials }

func (s controlSystem) fill(ctx context.Context) error {
	db, err := pgx.Connect(ctx, s.PostgresDSN)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	_, err = db.Exec(ctx, fmt.Sprintf(`SELECT queengate.create_plan('bench', 'Bench');
		SELECT queengate.assign_plan(id, 'bench'), queengate.set_limit_override(id, NULL) FROM queengate.clusters;
		SELECT queengate.bootstrap_tenant('t' || n, NULL, 't' || n, 'bench', 'local', 't' || n || '@example.com') FROM generate_series(1, %d) n;
		SELECT queengate.issue_api_key(id, 'bench', sha256(slug::bytea), NULL, '{read}') FROM queengate.clusters;
		ANALYZE`, controlClusters))
	return err
}

func (s controlSystem) measure(ctx context.Context, d time.Duration) (figures []figure, _ error) {
	for _, path := range controlLists {
		took, err := timeCalls(d/time.Duration(len(controlLists)), func() error {
			return s.call(ctx, s.OperatorKey, "GET", wire.AdminPrefix+path, "", http.StatusOK)
		})
		if err != nil {
			return nil, err
		}
		figures = append(figures, figure{"GET " + path, "ms", ms(took), 100, 100})
	}
	edits := 0
	took, err := timeCalls(d, func() error {
		if edits++; edits%2 == 0 {
			return s.editPlan(ctx, "null", http.StatusCreated)
		}
		return s.editPlan(ctx, "1", http.StatusRequestEntityTooLarge)
	})
	return append(figures, figure{"from sending a plan edit until a push obeys it", "ms", ms(took), 2000, 2000}), err
}

// editPlan sets the plan's payload limit and waits until a push gets the status that follows from it.
func (s controlSystem) editPlan(ctx context.Context, limit string, status int) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := s.call(ctx, s.OperatorKey, "PATCH", wire.AdminPrefix+"/plans/bench", `{"limits":{"max_payload_bytes":`+limit+`}}`, http.StatusOK)
	for err == nil && s.call(ctx, s.APIKey, "POST", "/api/v1/push", `{"items":[{"queue":"q","payload":{"n":1}}]}`, status) != nil {
		err = sleepUntil(ctx, time.Now().Add(5*time.Millisecond))
	}
	return err
}

func (s controlSystem) call(ctx context.Context, key, method, path, body string, want int) error {
	req, err := http.NewRequestWithContext(ctx, method, s.GatewayURL+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != want {
		return fmt.Errorf("%s %s: status %d, want %d: %s", method, path, resp.StatusCode, want, text)
	}
	return err
}

// timeCalls repeats f for d, at least 20 times, and returns the 95th percentile of its duration.
func timeCalls(d time.Duration, f func() error) (time.Duration, error) {
	var took []time.Duration
	for end := time.Now().Add(d); len(took) < 20 || time.Now().Before(end); {
		start := time.Now()
		if err := f(); err != nil {
			return 0, err
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took[(len(took)-1)*95/100], nil
}
