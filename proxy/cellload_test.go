package proxy

import (
	"maps"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/proxy/internal/upstream"
)

// twoCells is a world with the cluster zeta on a second cell.
type twoCells struct {
	*world
	second   *scripted
	zetaPush string
}

func setupTwoCells(t *testing.T, config func(*Config), second fasthttp.RequestHandler) twoCells {
	t.Helper()
	b := newScripted(t, second)
	key, publicID, hash := auth.NewKey("live")
	w := setup(t, options{config: config, contents: func(w *world) {
		w.other.Cell = "c2"
		w.contents.Cells = append(w.contents.Cells, &plans.Cell{Slug: "c2", BaseURL: "http://" + b.address, Status: "active"})
		w.contents.Keys = append(w.contents.Keys, &plans.Key{
			ID: uuid.New(), Hash: hash, PublicID: publicID, Cluster: w.other,
			Scopes: plans.ScopeProduce,
		})
	}})
	return twoCells{w, b, strings.NewReplacer("acme.", "zeta.", w.key, key).Replace(w.push(aPush))}
}

// awaitCells waits for the series of queengate_proxy_cell_up.
func (w twoCells) awaitCells(want map[string]float64) {
	w.t.Helper()
	testkit.Eventually(w.t, testkit.Patience, "the cells' gauges", func() bool {
		got := map[string]float64{}
		for _, m := range w.family("queengate_proxy_cell_up").GetMetric() {
			got[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
		}
		return maps.Equal(got, want)
	})
}

func TestAGatewayIsReadyWhileAnyCellIsServed(t *testing.T) {
	t.Parallel()
	w := setupTwoCells(t, nil, nil)
	check := w.gateway.Health()["brokers"]
	w.awaitCells(map[string]float64{"c1": 1, "c2": 1})
	w.second.dead.Store(true)
	w.awaitCells(map[string]float64{"c1": 1, "c2": 0})
	if fact, err := check(t.Context()); err != nil || !strings.Contains(fact, "cell c2 has no live broker") {
		t.Errorf("with one lost cell: %q, %v", fact, err)
	}
	w.broker.dead.Store(true)
	w.awaitCells(map[string]float64{"c1": 0, "c2": 0})
	if _, err := check(t.Context()); err == nil {
		t.Error("ready without any cell")
	}
}

func TestADeletedCellIsNoLongerProbed(t *testing.T) {
	t.Parallel()
	w := setupTwoCells(t, nil, nil)
	w.awaitCells(map[string]float64{"c1": 1, "c2": 1})
	w.contents.Cells, w.contents.Clusters, w.contents.Keys = w.contents.Cells[:1], w.contents.Clusters[:1], w.contents.Keys[:1]
	w.publish()
	w.awaitCells(map[string]float64{"c1": 1})
	if pools := w.gateway.pools.All(); len(pools) != 1 || !pools[0].Available(upstream.NeedLive) {
		t.Errorf("%d pools remain", len(pools))
	}
	testkit.Eventually(t, testkit.Patience, "its connections to close", func() bool { return w.second.conns.Load() == 0 })
}

func TestAHungCellHoldsNoSlotsOfAnother(t *testing.T) {
	t.Parallel()
	w := setupTwoCells(t, func(c *Config) { c.MaxInFlight = 1 }, func(*fasthttp.RequestCtx) { <-t.Context().Done() })
	w.dial().send(w.zetaPush)
	await(t, w.second.seen)
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
		t.Errorf("a push to the other cell: %d %s", r.StatusCode, r.body)
	}
}

func TestOneOfSeveralCellsHoldsHalfOfTheBodyBudget(t *testing.T) {
	t.Parallel()
	w := setupTwoCells(t, nil, nil)
	budget, hung := w.gateway.budget, w.gateway.loads.Cluster(w.other.ID).Cell
	// The cell has room for two shares. The second cluster gets less than its own, which leaves room for others.
	for i, c := range []struct {
		quarters int64
		want     bool
	}{{4, true}, {4, false}, {2, true}, {1, true}, {2, false}} {
		if got := budget.Take(&capacity.Cluster{Cell: hung}, budget.Share()/4*c.quarters); got != c.want {
			t.Errorf("cluster %d of the hung cell gets %d quarters of its share: %t", i, c.quarters, got)
		}
	}
	if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
		t.Errorf("a push to the other cell: %d %s", r.StatusCode, r.body)
	}
}
