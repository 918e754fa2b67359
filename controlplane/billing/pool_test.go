package billing

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/billing/money"
	"github.com/queengate/queengate/wire"
)

var team = wire.Price{Currency: "EUR", MonthlyFee: "49.00", IncludedMessages: 10e6, PerMillionMessages: "4.00", PerGiBMonth: "0.10"}

func (w *world) assign(cluster uuid.UUID, plan string) {
	w.exec("SELECT queengate.assign_plan($1, $2)", cluster, plan)
}

func TestAChangeDoesNotChargeForIncludedMessages(t *testing.T) {
	t.Parallel()
	cheaper, large := team, wire.Price{Currency: "EUR", MonthlyFee: "199.00", IncludedMessages: 100e6, PerMillionMessages: "3.00"}
	cheaper.PerGiBMonth = "0.09"
	for name, c := range map[string]struct {
		change func(*world, uuid.UUID)
		want   string
	}{
		"lower price":   {func(w *world, _ uuid.UUID) { w.setPrice("dev", cheaper) }, "49.00"},
		"undone change": {func(w *world, id uuid.UUID) { w.assign(id, "pro"); w.assign(id, "dev") }, "49.00"},
		"upgrade":       {func(w *world, id uuid.UUID) { w.assign(id, "pro") }, "184.48"},
		"price removed": {func(w *world, _ uuid.UUID) { w.setPrice("dev", nil) }, "4.74"},
		// Three days include 967,742 messages, and the other plan includes none.
		"downgrade": {func(w *world, id uuid.UUID) { w.assign(id, "free") }, "36.87"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "UTC")
			w.setClock(w.date("2040-03-01 00:00"))
			w.setPrice("dev", team)
			w.setPrice("pro", large)
			cluster := w.addCluster("main", "dev")
			w.save(pushed(cluster, w.date("2040-03-03 12:00"), 9e6))
			w.setClock(w.date("2040-03-04 00:00"))
			c.change(w, cluster)
			if cost, err := Cost(t.Context(), w.pool, w.tenant); err != nil || name != "downgrade" && cost.Totals[0].Total != "4.74" {
				t.Errorf("the cost so far is not the fee of 4.74: %+v, %v", cost, err)
			}
			w.closeAt(w.date("2040-04-01 00:05"))
			if s := w.statements(); len(s) != 1 || s[0].Total != c.want {
				t.Errorf("got %+v, want a total of %s", s, c.want)
			}
		})
	}
}

func TestLateUsageAtAHigherPriceTakesTheIncludedAmount(t *testing.T) {
	w := newWorld(t, "UTC")
	w.setClock(w.date("2040-06-01 00:00"))
	w.setPrice("dev", `{"currency": "EUR", "included_messages": 2000000, "per_million_messages": "4.00"}`)
	cluster := w.addCluster("main", "dev")
	w.setClock(w.date("2040-06-16 00:00"))
	w.setPrice("dev", `{"currency": "EUR", "included_messages": 2000000, "per_million_messages": "1.00"}`)
	w.save(pushed(cluster, w.date("2040-06-20 00:00"), 2e6))
	w.setClock(w.date("2040-07-01 00:00"))
	w.assign(cluster, "free")
	w.closeAt(w.date("2040-07-01 00:05"))
	w.save(pushed(cluster, w.date("2040-06-02 00:00"), 1e6))
	w.closeAt(w.date("2040-09-01 00:05"))
	w.wantStatements("2040-06 0.00 EUR: fee 1296000 0.00, messages 0 0.00, fee 1296000 0.00, messages 2000000 0.00",
		"2040-07 1.00 EUR: 2040-06 messages 1000000 0.00, 2040-06 messages 0 1.00")
}

func TestAStatementWithoutPoolingIsNotRecalculated(t *testing.T) {
	w := newWorld(t, "UTC")
	w.setClock(w.date("2040-06-01 00:00"))
	w.setPrice("dev", team)
	w.setPrice("pro", team)
	cluster := w.addCluster("main", "dev")
	w.save(pushed(cluster, w.date("2040-06-03 12:00"), 9e6), stored(cluster, w.date("2040-06-04 00:00"), "storage", 1440<<30))
	w.setClock(w.date("2040-06-04 00:30"))
	w.assign(cluster, "pro")
	w.setClock(w.date("2040-07-01 00:00"))
	w.assign(cluster, "free")
	// As release 97016f5 issues it: the first period has only its own share, and the second has no storage sample.
	ids := get[[]int64](w, "SELECT array_agg(id ORDER BY id) FROM queengate.plan_history")
	w.exec("SELECT queengate.close_billing_month($1, '2040-06', 'UTC', $2, $3)", w.tenant, w.date("2040-07-01 00:00"), []wire.CostTotal{{
		Currency: "EUR", Total: "81.07", Lines: []wire.StatementLine{
			{Kind: kindFee, PeriodID: ids[0], Quantity: 261_000, Amount: "4.93"},
			{Kind: kindMessages, PeriodID: ids[0], Quantity: 9e6, Included: 1_006_945, Amount: "31.97"},
			{Kind: kindStorage, PeriodID: ids[0], Quantity: 1 << 30, Amount: "0.10"},
			{Kind: kindFee, PeriodID: ids[1], Quantity: 2_331_000, Amount: "44.07"},
		},
	}})
	const june = "2040-06 81.07 EUR: fee 261000 4.93, messages 9000000 31.97, storage 1073741824 0.10, fee 2331000 44.07"
	w.closeAt(w.date("2040-08-01 00:05"))
	w.wantStatements(june)

	// 20 million messages cost 40.00 with pooling, of which 31.97 are paid.
	w.save(pushed(cluster, w.date("2040-06-20 00:00"), 11e6))
	w.closeAt(w.date("2040-09-01 00:05"))
	w.wantStatements(june, "2040-08 8.03 EUR: 2040-06 messages 11000000 8.03")
}

// event is a step in a cluster's month. It saves usage, or else sets a plan and its price.
type event struct {
	at    time.Time
	usage []record
	plan  string
	price *wire.Price
}

// generator draws months for the properties. Its prices are high, so that a small error in a quantity shows in the amount.
type generator struct {
	*rand.Rand
	start time.Time
}

func (g generator) time() time.Time {
	return g.start.Add(time.Duration(1+g.IntN(31*86400-1)) * time.Second)
}

func cents(n int64) string { return fmt.Sprintf("%d.%02d", n/100, n%100) }

func (g generator) price() *wire.Price {
	return &wire.Price{
		Currency: "EUR", MonthlyFee: cents(g.Int64N(1e4)), IncludedMessages: g.Int64N(2e7), PerMillionMessages: cents(1 + g.Int64N(1e7)),
		IncludedBytes: g.Int64N(1 << 27), PerGiBMonth: cents(1 + g.Int64N(1e6)),
	}
}

func (g generator) usage(at time.Time) event {
	minute := at.Truncate(time.Minute)
	return event{at: at, usage: []record{pushed(uuid.Nil, minute, g.Int64N(4e6)), stored(uuid.Nil, minute, "storage", g.Int64N(20<<30))}}
}

// month returns some changes and some usage, part of it shortly before and after busy.
func (g generator) month(busy time.Time) []event {
	events := []event{{at: g.start, plan: "a", price: g.price()}, g.usage(busy.Add(-time.Minute)), g.usage(busy.Add(time.Minute))}
	for range g.IntN(3) {
		events = append(events, event{at: g.time(), plan: []string{"a", "b"}[g.IntN(2)], price: g.price()})
	}
	for range 4 {
		events = append(events, g.usage(g.time()))
	}
	return events
}

// termsAt returns the last change before a time.
func termsAt(events []event, at time.Time) (last event) {
	for _, e := range events {
		if e.usage == nil && !e.at.After(at) && !e.at.Before(last.at) {
			last = e
		}
	}
	last.at = at
	return last
}

// improve returns a change that makes no term worse. Each term is as likely to stay as to improve.
func (g generator) improve(e event) event {
	p := *e.price
	for _, amount := range []*string{&p.MonthlyFee, &p.PerMillionMessages, &p.PerGiBMonth} {
		if lower := cents(g.Int64N(1e4)); g.IntN(2) == 0 && money.Compare(lower, *amount) < 0 {
			*amount = lower
		}
	}
	p.IncludedMessages += g.Int64N(2) * g.Int64N(1e7)
	p.IncludedBytes += g.Int64N(2) * g.Int64N(1<<27)
	switch e.price = &p; g.IntN(6) {
	case 0:
		e.price = nil
	case 1:
		p.PerMillionMessages, p.IncludedMessages = "", 0
	case 2, 3:
		e.plan = "other"
	}
	return e
}

// play runs a month on a cluster with plans of its own.
func (w *world) play(slug string, events []event) {
	events = slices.Clone(events)
	slices.SortStableFunc(events, func(a, b event) int { return a.at.Compare(b.at) })
	var cluster uuid.UUID
	for _, e := range events {
		if e.usage != nil {
			for i := range e.usage {
				e.usage[i].Cluster = cluster
			}
			w.save(e.usage...)
			continue
		}
		plan := slug + "-" + e.plan
		w.setClock(e.at)
		w.exec("SELECT queengate.create_plan($1, $1, '{}') WHERE NOT EXISTS (SELECT FROM queengate.plans WHERE code = $1::text)", plan)
		w.setPrice(plan, e.price)
		if cluster == uuid.Nil {
			cluster = w.addCluster(slug, plan)
		}
		w.assign(cluster, plan)
	}
}

// compareBills plays each seed's month without and with a change, and passes check both totals by currency and kind.
func compareBills(t *testing.T, change func(generator, event) []event, check func(seed int, without, with map[string]string)) {
	const seeds = 40
	w := newWorld(t, "UTC")
	for seed := range seeds {
		g := generator{rand.New(rand.NewPCG(uint64(seed), 2)), w.date("2040-03-01 00:00")}
		at := g.start.Add(time.Duration(3600+g.IntN(30*86400)) * time.Second)
		events := g.month(at)
		extra := change(g, termsAt(events, at))
		w.play(fmt.Sprint("with-", seed), slices.Concat(events, extra))
		w.play(fmt.Sprint("without-", seed), slices.Concat(events, slices.DeleteFunc(extra, func(e event) bool { return e.usage == nil })))
	}
	w.exec("SELECT queengate.roll_up_usage(500, '00000000-0000-0000-0000-000000000000')") // the rest stays pending
	w.setClock(w.date("2040-04-01 00:05"))
	if err := closeMonths(t.Context(), w.pool); err != nil {
		t.Fatal(err)
	}
	bills := map[string]map[string]string{}
	for _, s := range w.statements() {
		for _, line := range s.Lines {
			if bills[line.Cluster] == nil {
				bills[line.Cluster] = map[string]string{}
			}
			key := s.Currency + " " + line.Kind
			bills[line.Cluster][key] = money.Add(s.Currency, bills[line.Cluster][key], line.Amount)
		}
	}
	if len(bills) != 2*seeds {
		t.Fatalf("%d clusters were billed, want %d", len(bills), 2*seeds)
	}
	for seed := range seeds {
		check(seed, bills[fmt.Sprint("without-", seed)], bills[fmt.Sprint("with-", seed)])
	}
}
