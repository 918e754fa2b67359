package billing

import (
	"context"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/benchdata"
)

// crowdedWorld has so many clusters on the plan dev that two price changes do not reach a later one by themselves.
func crowdedWorld(t *testing.T) *world {
	w := newWorld(t, "UTC")
	w.setClock(w.date("2040-06-01 00:00"))
	w.exec(benchdata.TenantsSQL(50, "dev", "eu"))
	return w
}

func (w *world) applyPrices() {
	w.t.Helper()
	if err := applyPriceChanges(w.t.Context(), w.pool); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) pendingPrices(cluster uuid.UUID) int {
	return get[int](w, "SELECT count(*) FROM queengate.pending_prices($1)", cluster)
}

func TestUsageThatIsSavedWhileItsClusterIsRepricedIsBilled(t *testing.T) {
	w := crowdedWorld(t)
	cluster := w.addCluster("main", "dev")
	w.setPrice("dev", basic)
	w.setClock(w.date("2040-06-11 00:00"))
	wantCost := func(want string) {
		t.Helper()
		if cost, err := Cost(t.Context(), w.pool, w.tenant); err != nil || len(cost.Totals) != 1 || cost.Totals[0].Total != want {
			t.Fatalf("cost: %+v, %v; want %s", cost, err, want)
		}
	}
	saving, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = saving.Rollback(context.Background()) }()
	if _, err := saving.Exec(t.Context(), "SELECT queengate.add_usage('g', 1, $1)",
		[]record{pushed(cluster, w.date("2040-06-02 00:00"), 5e6)}); err != nil {
		t.Fatal(err)
	}
	wantCost("10.00") // reading it does not wait for the cluster's turn
	if err := saving.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		w.exec("SELECT queengate.roll_up_usage(1000, '00000000-0000-0000-0000-000000000000'), queengate.apply_price_changes()")
	}
	wantCost("12.00")
}

func TestAPendingFirstPriceDecidesTheFirstMonth(t *testing.T) {
	w := crowdedWorld(t)
	w.addCluster("main", "dev")
	w.setPrice("dev", basic)
	w.setClock(w.date("2040-07-01 00:00"))
	w.addCluster("second", "dev")
	if got := get[string](w, "SELECT month::text FROM queengate.billing_accounts WHERE tenant_id = $1", w.tenant); got != "2040-06-01" {
		t.Errorf("statements begin with %s, want June", got)
	}
}

func TestAFirstPriceNeedsPaymentDetailsBeyondTheFirstBatch(t *testing.T) {
	w := crowdedWorld(t)
	cluster := w.addCluster("main", "dev")
	w.exec("SELECT queengate.set_tenant_external_id($1, '')", w.tenant)
	const checked = "SET LOCAL queengate.require_payment = true; SELECT queengate."
	_, err := w.pool.Exec(t.Context(), checked+"set_plan_offer('dev', '"+basic+"', false)")
	if pg.State(err) != "QG402" || !strings.Contains(err.Error(), "acme") {
		t.Fatalf("got %v, want a refusal that names the tenant", err)
	}
	// SQL is not checked. Its pending price must then stop neither another price nor a suspension.
	w.setPrice("dev", basic)
	w.exec(checked + `set_plan_offer('dev', '{"currency": "EUR", "monthly_fee": "1"}', false)`)
	w.exec(checked + "set_cluster_status('" + cluster.String() + "', 'suspended')")
	if n := w.pendingPrices(cluster); n != 0 {
		t.Errorf("%d prices are still pending", n)
	}
}
