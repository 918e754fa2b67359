//go:build system

package billing

import (
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/pg"
)

func TestStatementsAreExactWhateverHappensDuringAPriceChange(t *testing.T) {
	w := crowdedWorld(t)
	// June is free until the 11th, costs 1.00 a day until the 21st and then 2.00. Messages add 1.00 and 20.00. Events are on the 26th.
	cases := []struct {
		event, total string
		cluster      uuid.UUID
	}{
		{event: "billing_clock()", total: "51.00"},
		{event: "assign_plan(id, 'free')", total: "41.00"},
		{event: "create_cluster(tenant_id, 'second', 'dev', 'eu')", total: "61.00"},
		{event: "set_cluster_status(id, 'suspended')", total: "51.00"},
		{event: "set_cluster_status(id, 'deleting')", total: "41.00"},
		{event: "schedule_deletion(tenant_id, NULL)", total: "41.00"},
		{event: "schedule_deletion(tenant_id, id), queengate.undo_deletion(tenant_id, id)", total: "51.00"},
		{event: "delete_tenant(tenant_id, true)", total: "41.00"},
	}
	for i := range cases {
		cases[i].cluster = get[uuid.UUID](w,
			"SELECT queengate.bootstrap_tenant($1, NULL, $1, 'dev', 'eu', $1 || '@example.com') ->> 'cluster_id'", fmt.Sprint("t", i))
	}
	w.exec("UPDATE queengate.webhooks SET events = '{}'")
	for _, step := range []struct{ day, sql string }{
		{"11", `SELECT queengate.set_plan_offer('dev', '{"currency": "EUR", "monthly_fee": "30", "per_million_messages": "1"}', false)`},
		{"21", `UPDATE queengate.plan_offers SET price = '{"currency": "EUR", "monthly_fee": "60", "per_million_messages": "20"}'`},
	} {
		now := w.date("2040-06-" + step.day + " 00:00")
		w.setClock(now)
		w.exec("SELECT queengate.act_as('user', 'ada');" + step.sql)
		for _, c := range cases {
			w.save(pushed(c.cluster, now, 1e6), pushed(c.cluster, w.date("2040-06-10 23:59"), 7e6))
		}
		w.exec("SELECT queengate.roll_up_usage(1000, '00000000-0000-0000-0000-000000000000')")
	}
	w.setClock(w.date("2040-06-26 00:00"))
	for _, c := range cases {
		if n := w.pendingPrices(c.cluster); n != 2 {
			t.Fatalf("%d prices are pending before %s, want 2", n, c.event)
		}
		w.exec("SELECT queengate."+c.event+" FROM queengate.cluster($1)", c.cluster)
	}
	if n := get[int](w, "SELECT count(*) FROM queengate.final_recipients"); n != 1 {
		t.Errorf("the closed account's statement has %d recipients, want 1", n)
	}

	w.exec("BEGIN; SELECT queengate.apply_price_changes(); ROLLBACK") // a gateway dies
	w.closeAt(w.date("2040-07-01 00:05"))
	// The routine refuses too, whatever its caller has checked.
	_, err := w.pool.Exec(t.Context(),
		"SELECT queengate.close_billing_month(tenant_id, '2040-06', 'UTC', '2040-07-01Z', '[]') FROM queengate.billing_accounts")
	if pg.State(err) != "55000" || len(w.statements()) > 0 {
		t.Fatalf("the month was closed during the price change: %v", err)
	}
	w.applyPrices()
	w.setPrice("dev", nil) // a change in July does not hold up June
	if err := closeMonths(t.Context(), w.pool); err != nil {
		t.Fatal(err)
	}

	for i, c := range cases {
		got := get[string](w, `SELECT concat_ws(' ', total, (SELECT count(*) FROM queengate.operations
			WHERE tenant_id = s.tenant_id AND action = 'price_changed' AND actor_id = 'ada')) FROM queengate.statements s WHERE tenant = $1`,
			fmt.Sprint("t", i))
		if got != c.total+" 2" {
			t.Errorf("%s: the total and the audit entries are %s, want %s and 2", c.event, got, c.total)
		}
	}
	for _, rows := range []string{
		"statements WHERE tenant LIKE 's%' AND total = 30",
		"mail_queue WHERE data ->> 'tenant' LIKE 's%' AND data #>> '{price,monthly_fee}' = '60'",
		"webhook_deliveries WHERE data ->> 'tenant' LIKE 's%' AND data #>> '{price,monthly_fee}' = '60'",
	} {
		if n := get[int](w, "SELECT count(*) FROM queengate."+rows); n != 50 {
			t.Errorf("%d %s, want 50", n, rows)
		}
	}
}
