package billing

import (
	"context"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/wire"
)

// world is a control database on a simulated clock, with one tenant. The clock is set in the future, because the database
// refuses usage that is old by the real one.
type world struct {
	t       *testing.T
	pool    *pgxpool.Pool
	tenant  uuid.UUID
	zone    *time.Location
	batches int
}

func newWorld(t *testing.T, zone string) *world {
	t.Parallel()
	w := &world{t: t, pool: pgtest.New(t, migrations.Gateway)}
	w.exec(`CREATE TABLE public.clock AS SELECT now() AS at;
		CREATE OR REPLACE FUNCTION queengate.billing_clock() RETURNS timestamptz LANGUAGE sql AS 'SELECT at FROM public.clock';
		SELECT queengate.create_cell('eu', 'http://127.0.0.1:1');
		SELECT queengate.create_webhook(gen_random_uuid(), NULL, 'https://hooks.invalid', '{statement.issued}', true, '')`)
	w.tenant = get[uuid.UUID](w, "SELECT queengate.create_tenant('acme')")
	w.exec("SELECT queengate.set_tenant_time_zone($1, $2), queengate.set_tenant_external_id($1, 'cus_1')", w.tenant, zone)
	var err error
	if w.zone, err = time.LoadLocation(zone); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *world) exec(sql string, args ...any) {
	w.t.Helper()
	if _, err := w.pool.Exec(w.t.Context(), sql, args...); err != nil {
		w.t.Fatalf("%s: %v", sql, err)
	}
}

func get[T any](w *world, sql string, args ...any) (v T) {
	w.t.Helper()
	if err := w.pool.QueryRow(w.t.Context(), sql, args...).Scan(&v); err != nil {
		w.t.Fatalf("%s: %v", sql, err)
	}
	return v
}

// date reads a time in the tenant's first zone.
func (w *world) date(text string) time.Time {
	at, err := time.ParseInLocation("2006-01-02 15:04", text, w.zone)
	if err != nil {
		w.t.Fatal(err)
	}
	return at
}

func (w *world) setClock(at time.Time) { w.exec("UPDATE public.clock SET at = $1", at) }

func (w *world) setPrice(plan string, price any) {
	w.exec("SELECT queengate.set_plan_offer($1, $2, false)", plan, price)
}

func (w *world) addCluster(slug, plan string) uuid.UUID {
	return get[uuid.UUID](w, "SELECT queengate.create_cluster($1, $2, $3, 'eu')", w.tenant, slug, plan)
}

// record is usage as a gateway's journal saves it.
type record struct {
	Cluster uuid.UUID `json:"cluster"`
	Key     uuid.UUID `json:"key"`
	Op      string    `json:"op"`
	Minute  time.Time `json:"minute"`
	N       [9]int64  `json:"n"`
}

func pushed(cluster uuid.UUID, at time.Time, n int64) record {
	return record{Cluster: cluster, Op: "push", Minute: at, N: [9]int64{2: n, 5: n}}
}

func stored(cluster uuid.UUID, at time.Time, op string, bytes int64) record {
	return record{Cluster: cluster, Op: op, Minute: at, N: [9]int64{8: bytes}}
}

func (w *world) save(records ...record) {
	if w.batches++; len(records) > 0 {
		w.exec("SELECT queengate.add_usage('gateway', $1, $2)", w.batches, records)
	}
}

// closeAt has three gateways close the ended months at once.
func (w *world) closeAt(at time.Time) {
	w.setClock(at)
	var gateways sync.WaitGroup
	for range 3 {
		gateways.Go(func() {
			if err := closeMonths(w.t.Context(), w.pool); err != nil {
				w.t.Error(err)
			}
		})
	}
	gateways.Wait()
}

func (w *world) statements() []wire.Statement {
	return get[[]wire.Statement](w, `SELECT json_agg(s ORDER BY month, currency) FROM (
		SELECT id, tenant, external_id, month, since AS "from", until AS "to", currency, total::text, lines FROM queengate.statements) s`)
}

// wantStatements compares each statement in the form "month total currency: kind quantity amount, ...".
func (w *world) wantStatements(want ...string) {
	w.t.Helper()
	var got []string
	for _, s := range w.statements() {
		var lines []string
		for _, l := range s.Lines {
			lines = append(lines, strings.TrimSpace(fmt.Sprint(l.Adjusts, " ", l.Kind, " ", l.Quantity, " ", l.Amount)))
		}
		got = append(got, fmt.Sprintf("%s %s %s: %s", s.Month, s.Total, s.Currency, strings.Join(lines, ", ")))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Fatalf("statements (-want +got):\n%s", diff)
	}
	if events := get[int](w, "SELECT count(*) FROM queengate.webhook_deliveries WHERE cluster_id IS NULL"); events != len(want) {
		w.t.Fatalf("%d events for %d statements", events, len(want))
	}
}

// crashWhileClosing ends a gateway's session after it has written a statement, while it waits to queue the event.
func (w *world) crashWhileClosing(at time.Time) {
	w.setClock(at)
	before := len(w.statements())
	blocker, err := w.pool.Begin(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	defer func() { _ = blocker.Rollback(context.Background()) }()
	if _, err := blocker.Exec(w.t.Context(), "LOCK queengate.webhook_deliveries"); err != nil {
		w.t.Fatal(err)
	}
	result := make(chan error)
	go func() { result <- closeMonths(w.t.Context(), w.pool) }()
	testkit.Eventually(w.t, time.Minute, "the gateway waits for the lock", func() bool {
		return get[int](w, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event = 'relation' AND query LIKE '%close_billing_month%'`) > 0
	})
	if err := <-result; err == nil || len(w.statements()) != before {
		w.t.Fatalf("after the crash: error %v, %d statements instead of %d", err, len(w.statements()), before)
	}
}

// tariff is a price for the independent calculation, in millionths of the currency's main unit.
type tariff struct{ fee, messages, perMillion, bytes, perGiB int64 }

// stay is what the independent calculation has counted of one cluster under one tariff in one month.
type stay struct {
	tariff
	cluster                        uuid.UUID
	minutes, messages, byteMinutes int64
}

// owedFor applies the rules of docs/reference/charges.md to one cluster's stays, and returns minor units of the given size.
func owedFor(stays []*stay, monthMinutes, minorUnit int64) (total int64) {
	charge := func(per, quantityUnit int64, terms func(*stay) (quantity, included, price int64)) {
		atPrice, included := map[int64]int64{}, monthMinutes-1
		for _, s := range stays {
			quantity, monthly, price := terms(s)
			atPrice[price], included = atPrice[price]+quantity, included+monthly*s.minutes
		}
		left, twice := included/monthMinutes*quantityUnit, new(big.Int)
		for _, price := range slices.Backward(slices.Sorted(maps.Keys(atPrice))) {
			twice.Add(twice, new(big.Int).Mul(big.NewInt(2*max(0, atPrice[price]-left)), big.NewInt(price)))
			left = max(0, left-atPrice[price])
		}
		total += (twice.Quo(twice.Quo(twice, big.NewInt(quantityUnit)), big.NewInt(per*minorUnit)).Int64() + 1) / 2
	}
	charge(monthMinutes, 1, func(s *stay) (_, _, _ int64) { return s.minutes, 0, s.fee })
	charge(1e6, 1, func(s *stay) (_, _, _ int64) { return s.messages, s.tariff.messages, s.perMillion })
	charge(1<<30, monthMinutes, func(s *stay) (_, _, _ int64) { return s.byteMinutes, s.bytes, s.perGiB })
	return total
}

// The test walks through two months minute by minute and keeps its own books, without hours, periods or month boundaries in SQL.
func TestStatementsMatchAnIndependentCalculation(t *testing.T) {
	for i, c := range []struct {
		zone, currency, start string
		minorUnit             int64
	}{
		{"Europe/Berlin", "EUR", "2040-03-01 00:00", 10_000},     // summer time begins
		{"America/New_York", "JPY", "2040-10-01 00:00", 1e6},     // and ends
		{"Australia/Adelaide", "KWD", "2040-03-01 00:00", 1_000}, // half an hour off UTC, and ends on the first day of April
	} {
		t.Run(c.zone, func(t *testing.T) {
			w, random := newWorld(t, c.zone), rand.New(rand.NewPCG(uint64(i), 1))
			start := w.date(c.start)
			end := start.AddDate(0, 2, 0)
			w.setClock(start)

			tariffs := map[string]tariff{} // free has none
			reprice := func(plan string) {
				f := tariff{random.Int64N(1e5) * c.minorUnit, random.Int64N(5e8), 1 + random.Int64N(9e6), random.Int64N(8 << 30), 1 + random.Int64N(9e6)}
				text := func(n int64) string { return fmt.Sprintf("%d.%06d", n/1e6, n%1e6) }
				tariffs[plan] = f
				w.setPrice(plan, wire.Price{
					Currency: c.currency, MonthlyFee: text(f.fee), IncludedMessages: f.messages, PerMillionMessages: text(f.perMillion),
					IncludedBytes: f.bytes, PerGiBMonth: text(f.perGiB),
				})
			}
			reprice("dev")
			reprice("pro")
			type cluster struct {
				id        uuid.UUID
				plan      string
				stay      *stay
				bytes, kv int64
			}
			clusters := []*cluster{{id: w.addCluster("one", "dev"), plan: "dev"}, {id: w.addCluster("two", "pro"), plan: "pro"}}

			stays, minutes, owed := map[string][]*stay{}, map[string]int64{}, map[string]int64{}
			var batch, delayed []record
			var arrivals []func()
			billed, closed := int64(0), []string(nil)
			closeMonth := func(name string, at time.Time) {
				w.save(batch...)
				batch, closed = nil, append(closed, name)
				w.crashWhileClosing(at)
				w.closeAt(at)
				total := int64(0) // of all closed months, with the usage that has arrived
				for _, name := range closed {
					for _, k := range clusters {
						own := slices.DeleteFunc(slices.Clone(stays[name]), func(s *stay) bool { return s.cluster != k.id })
						total += owedFor(own, minutes[name], c.minorUnit)
					}
				}
				owed[name], billed = total-billed, total
				w.save(delayed...)
				for _, arrive := range arrivals {
					arrive()
				}
				delayed, arrivals = nil, nil
			}
			for now := start; now.Before(end); now = now.Add(time.Minute) {
				name, local := now.In(w.zone).Format("2006-01"), now.In(w.zone)
				if minutes[name]++; minutes[name] == 1 {
					clusters[0].stay, clusters[1].stay = nil, nil
				}
				if minutes[name] == 6 && len(minutes) == 2 {
					closeMonth(start.Format("2006-01"), now)
				}
				if random.IntN(6000) == 0 {
					w.save(batch...)
					batch = nil
					w.exec("SELECT queengate.roll_up_usage(500, '00000000-0000-0000-0000-000000000000')") // the rest stays pending
					w.setClock(now)
					if plan, k := []string{"free", "dev", "pro"}[random.IntN(3)], clusters[random.IntN(2)]; plan != k.plan {
						w.exec("SELECT queengate.assign_plan($1, $2)", k.id, plan)
						k.plan, k.stay = plan, nil
					} else if plan != "free" {
						reprice(plan)
						for _, k := range clusters {
							if k.plan == plan {
								k.stay = nil
							}
						}
					}
				}
				for _, k := range clusters {
					if local.Minute() == 0 {
						k.bytes, k.kv = random.Int64N(20<<30), random.Int64N(1<<20)
					}
					if local.Minute() == 0 || k.stay == nil {
						batch = append(batch, stored(k.id, now, "storage", k.bytes), stored(k.id, now, "kv_storage", k.kv))
					}
					if k.stay == nil {
						k.stay = &stay{tariff: tariffs[k.plan], cluster: k.id}
						stays[name] = append(stays[name], k.stay)
					}
					s := k.stay
					s.minutes, s.byteMinutes = s.minutes+1, s.byteMinutes+k.bytes+k.kv
					switch n := random.Int64N(3e6); random.IntN(1000) / 10 {
					case 0:
						batch, s.messages = append(batch, pushed(k.id, now, n)), s.messages+n
					case 1:
						if len(closed) == 0 && len(minutes) == 1 {
							delayed, arrivals = append(delayed, pushed(k.id, now, n)), append(arrivals, func() { s.messages += n })
						}
					}
				}
			}
			closeMonth(start.AddDate(0, 1, 0).Format("2006-01"), end.Add(time.Hour))

			got, late := map[string]int64{}, 0
			for _, s := range w.statements() {
				total, _ := new(big.Rat).SetString(s.Total)
				got[s.Month] = total.Mul(total, big.NewRat(1e6, c.minorUnit)).Num().Int64()
				if length := int64(s.To.Sub(s.From).Minutes()); length != minutes[s.Month] {
					t.Errorf("%s has %d minutes, want %d", s.Month, length, minutes[s.Month])
				}
				for _, line := range s.Lines {
					if line.Adjusts != "" {
						late++
					}
				}
			}
			if diff := cmp.Diff(owed, got); diff != "" {
				t.Errorf("totals in minor units (-want +got):\n%s", diff)
			}
			if changes := get[int](w, "SELECT count(*) FROM queengate.plan_history"); changes < 8 || late == 0 {
				t.Errorf("the run had only %d periods and %d adjustments", changes, late)
			}
		})
	}
}

const basic = `{"currency": "EUR", "monthly_fee": "30.00", "included_messages": 3000000, "per_million_messages": "1.00"}`

func TestDeletedTenantIsBilledAndKeepsItsStatements(t *testing.T) {
	w := newWorld(t, "UTC")
	w.setClock(w.date("2040-06-01 00:00"))
	w.setPrice("dev", basic)
	cluster := w.addCluster("main", "dev")
	w.save(pushed(cluster, w.date("2040-06-02 00:00"), 900_000))
	w.setClock(w.date("2040-06-11 00:00"))
	w.exec("SELECT queengate.set_tenant_status($1, 'deleting')", w.tenant)
	w.setClock(w.date("2040-06-12 00:00"))
	w.exec("SELECT queengate.delete_tenant($1, true)", w.tenant)
	w.exec("UPDATE queengate.deleted_tenants SET deleted_at = queengate.billing_clock()")
	w.exec("SELECT queengate.roll_up_usage(100, '00000000-0000-0000-0000-000000000000')")

	w.closeAt(w.date("2040-07-01 00:04"))
	w.wantStatements()
	w.closeAt(w.date("2040-07-01 00:05"))
	const june = "2040-06 10.00 EUR: fee 864000 10.00, messages 900000 0.00"
	w.wantStatements(june)

	// Late usage first uses up what was included in its own month, and is billed once.
	w.save(pushed(cluster, w.date("2040-06-10 23:00"), 600_000))
	w.closeAt(w.date("2040-08-01 00:05"))
	w.save(pushed(cluster, w.date("2040-06-10 23:00"), 250_000))
	w.closeAt(w.date("2041-01-01 00:05"))
	w.wantStatements(june, "2040-07 0.50 EUR: 2040-06 messages 600000 0.50", "2040-08 0.25 EUR: 2040-06 messages 250000 0.25")

	w.exec("DELETE FROM queengate.usage_pending; DELETE FROM queengate.deleted_clusters; SELECT queengate.prune_usage()")
	if s := w.statements()[0]; s.Tenant != "acme" || s.ExternalID != "cus_1" || get[int](w, "SELECT count(*) FROM queengate.billed_tenants") != 1 {
		t.Errorf("the statement or its tenant's labels are gone: %+v", s)
	}
	for _, sql := range []string{"UPDATE queengate.statements SET total = 0", "DELETE FROM queengate.statements"} {
		if _, err := w.pool.Exec(t.Context(), sql); err == nil {
			t.Errorf("%s succeeded", sql)
		}
	}
	if n := get[int](w, "SELECT (SELECT count(*) FROM queengate.billing_accounts) + (SELECT count(*) FROM queengate.billable_usage)"); n != 0 {
		t.Errorf("%d working rows outlive the last possible adjustment", n)
	}
}

func TestMonthsJoinAcrossChangesOfZoneAndCurrency(t *testing.T) {
	w := newWorld(t, "UTC")
	w.setClock(w.date("2040-06-01 00:00"))
	w.setPrice("dev", `{"currency": "EUR", "monthly_fee": "30.00"}`)
	w.addCluster("main", "dev")
	w.closeAt(w.date("2040-07-01 00:05"))
	w.exec("SELECT queengate.set_tenant_time_zone($1, 'Pacific/Honolulu')", w.tenant) // where it is still June
	if cost, err := Cost(t.Context(), w.pool, w.tenant); err != nil || cost.Month != "2040-07" {
		t.Errorf("current month: %+v, %v", cost, err)
	}
	w.setClock(w.date("2040-08-16 22:00"))
	w.setPrice("dev", `{"currency": "JPY", "monthly_fee": "5001"}`)
	w.closeAt(w.date("2040-09-01 10:05"))
	w.wantStatements("2040-06 30.00 EUR: fee 2592000 30.00", "2040-07 30.00 EUR: fee 2714400 30.00",
		"2040-08 15.00 EUR: fee 1339200 15.00", "2040-08 2501 JPY: fee 1339200 2501")
}

func TestCostForecastAndPreview(t *testing.T) {
	w := newWorld(t, "UTC")
	w.setClock(w.date("2040-06-01 00:00"))
	cluster := w.addCluster("main", "dev")
	if cost, err := Cost(t.Context(), w.pool, w.tenant); err != nil || len(cost.Totals) != 0 || get[int](w, "SELECT count(*) FROM queengate.billing_accounts") != 0 {
		t.Fatalf("without a price: %+v, %v", cost, err)
	}
	price := wire.Price{Currency: "EUR", MonthlyFee: "30.00", IncludedMessages: 3e6, PerMillionMessages: "1.00", PerGiBMonth: "0.30"}
	w.setPrice("dev", price)
	now := w.date("2040-06-11 00:00")
	w.setClock(now)
	w.save(pushed(cluster, w.date("2040-06-08 12:00"), 7e6), stored(cluster, now.Add(-time.Minute), "storage", 720<<30))

	// So far: a third of the fee, 4 million messages and one GiB-month. To come: a million a day, and 480 GiB-months.
	cost, err := Cost(t.Context(), w.pool, w.tenant)
	if err != nil || cost.Totals[0].Total != "14.30" || cost.Totals[0].Forecast != "198.30" {
		t.Errorf("cost: %+v, %v", cost, err)
	}
	// The new plan includes no messages, so after the change the month has only the million of its first ten days.
	got, err := Preview(t.Context(), w.pool, []Change{{
		Tenant: w.tenant, Cluster: cluster, Before: Terms{Plan: "dev", Price: price}, After: Terms{Plan: "pro", Price: wire.Price{Currency: "EUR", MonthlyFee: "90.00"}},
	}})
	want := [][]wire.CostChange{{{
		Currency: "EUR", Before: wire.CostEstimate{ThisMonth: "198.30", FullMonth: "273.00"}, After: wire.CostEstimate{ThisMonth: "76.30", FullMonth: "90.00"},
	}}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("preview: %v (-want +got):\n%s", err, diff)
	}
}

func TestDatabaseRefusesAPriceThatCannotBeRead(t *testing.T) {
	w := newWorld(t, "UTC")
	for _, price := range []string{
		`{}`, `[]`, `{"currency": "EUR", "monthly_fee": 49}`, `{"currency": "EUR", "monthly_fee": "1,5"}`, `{"currency": "EUR", "fee": "1"}`,
		`{"currency": "EUR", "included_bytes": "1"}`, `{"currency": "EUR", "included_bytes": 0.5}`, `{"currency": "EUR", "included_messages": -1}`,
	} {
		if _, err := w.pool.Exec(t.Context(), "SELECT queengate.set_plan_offer('dev', $1, false)", price); err == nil {
			t.Errorf("%s was stored", price)
		}
	}
}

func TestAnUndoChargesTheTimeBetweenAtTheOldPrice(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		deleted, change, want string
		wholeTenant           bool
	}{
		"higher price":    {deleted: "2130-04-04", change: "set_plan_offer('pro', price, false)", want: "31.00 55.80"},
		"closed account":  {deleted: "2130-04-04", change: "set_plan_offer('pro', price, false)", want: "31.00 55.80", wholeTenant: true},
		"earlier month":   {deleted: "2130-03-31", change: "set_plan_offer('pro', price, false)", want: "30.00 55.80"},
		"price removed":   {deleted: "2130-04-04", change: "set_plan_offer('pro', NULL, false)", want: "31.00 6.20"},
		"plan is changed": {deleted: "2130-04-04", change: "assign_plan(id, 'free')", want: "31.00 6.20"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "UTC")
			w.setClock(w.date("2130-03-01 00:00"))
			w.setPrice("pro", `{"currency": "EUR", "monthly_fee": "31.00"}`)
			cluster := uuid.NullUUID{UUID: w.addCluster("main", "pro"), Valid: !c.wholeTenant}
			w.setClock(w.date(c.deleted + " 00:00"))
			w.exec("SELECT queengate.schedule_deletion($1, $2)", w.tenant, cluster)
			w.closeAt(w.date("2130-04-05 00:00"))
			w.exec("SELECT queengate."+c.change+" FROM queengate.clusters, CAST($1 AS jsonb) price", `{"currency": "EUR", "monthly_fee": "62.00"}`)
			w.setClock(w.date("2130-04-07 00:00"))
			w.exec("SELECT queengate.undo_deletion($1, $2) FROM generate_series(1, 2)", w.tenant, cluster)
			w.closeAt(w.date("2130-05-02 00:00"))
			if got := get[string](w, "SELECT string_agg(total::text, ' ' ORDER BY month) FROM queengate.statements"); got != c.want {
				t.Errorf("March and April cost %s, want %s", got, c.want)
			}
		})
	}
}

func TestAStatementIsOverdueUntilTheWebhookAcceptsIt(t *testing.T) {
	w := newWorld(t, "UTC")
	w.setClock(w.date("2130-03-01 00:00"))
	w.setPrice("pro", `{"currency": "EUR", "monthly_fee": "9.00"}`)
	w.addCluster("main", "pro")
	w.closeAt(w.date("2130-04-02 00:00"))
	const attempt = "SELECT queengate.record_webhook_attempt(id, webhook_id, leased_until, '{\"status\": %d}', '%s', '0') FROM queengate.claim_webhook_delivery('1 minute')"
	for _, step := range []struct {
		sql     string
		overdue bool
	}{
		{fmt.Sprintf(attempt, 500, "pending"), true},
		{fmt.Sprintf(attempt, 500, "failed"), true},
		{"SELECT queengate.resend_webhook_delivery(webhook_id, id) FROM queengate.webhook_deliveries", true},
		{fmt.Sprintf(attempt, 200, "delivered"), false},
		{"SELECT queengate.test_webhook(id) FROM queengate.webhooks", false},
		{fmt.Sprintf(attempt, 410, "failed"), true},
		{"SELECT queengate.update_webhook(id, NULL, NULL, true) FROM queengate.webhooks", false},
	} {
		w.exec(step.sql)
		w.exec("UPDATE queengate.webhook_deliveries SET created_at = now() - interval '2 hours'")
		if delay := get[int](w, "SELECT queengate.billing_webhook_delay()"); (delay >= 7200) != step.overdue {
			t.Errorf("after %s, the delay is %d s", step.sql, delay)
		}
	}
}
