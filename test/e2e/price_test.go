package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestAPricePatchChangesOnlyWhatItNames(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	want := wire.Price{Currency: "EUR", MonthlyFee: "49.00", IncludedMessages: 1e7, PerMillionMessages: "4.00", IncludedBytes: 1 << 30, PerGiBMonth: "0.10"}
	patch := "PATCH /plans/" + op.want(201, "POST /plans", m{"code": uniqueSlug(), "price": want}).text("code")
	leaves := func(body string) {
		t.Helper()
		if got := decode[struct{ Price wire.Price }](t, op.want(200, patch, body).body).Price; got != want {
			t.Errorf("%s left %+v, want %+v", body, got, want)
		}
	}
	want.MonthlyFee = "59.00"
	leaves(`{"price":{"currency":"EUR","monthly_fee":"59.00"}}`)
	want.IncludedMessages = 0
	leaves(`{"price":{"included_messages":0}}`)
	want.IncludedBytes, want.PerGiBMonth = 0, ""
	leaves(`{"price":{"included_bytes":null,"per_gib_month":null}}`)
	op.want(400, patch, `{"price":{"currency":null}}`).has(`{"field":"price.currency"}`)
	op.want(400, patch, `{"price":{"currency":"JPY"}}`).has(`{"field":"price.monthly_fee"}`)
	op.want(400, patch, `{"replace_price":true}`).has(`{"field":"price"}`)
	want = wire.Price{Currency: "USD", MonthlyFee: "5.00"}
	leaves(`{"price":{"currency":"USD","monthly_fee":"5"},"replace_price":true}`)
	want = wire.Price{}
	leaves(`{"price":{}}`)
	op.want(400, patch, `{"price":{"monthly_fee":"5"}}`).has(`{"field":"price.currency"}`)
}

func TestPreviewsShowTheCostBeforeAndAfter(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenant()
	plan := op.want(201, "POST /plans", m{"code": uniqueSlug(), "price": m{"currency": "EUR", "monthly_fee": "49"}}).text("code")
	previewPlan := "POST /plans/" + plan + "/preview"
	op.want(200, "POST /clusters/"+slug+"/preview", m{"plan": plan}).
		has(`{"costs":[{"cluster":%q,"currency":"EUR","before":{"this_month":"0.00","full_month":"0.00"},"after":{"full_month":"49.00"}}]}`, slug)
	op.want(200, "PUT /clusters/"+slug+"/plan", m{"plan": plan})
	op.want(200, previewPlan, `{"price":{"monthly_fee":"4900"}}`).
		has(`{"costs":[{"cluster":%q,"tenant":%q,"before":{"full_month":"49.00"},"after":{"full_month":"4900.00"}}]}`, slug, slug)
	op.want(200, previewPlan, `{"price":{"currency":"USD"}}`).
		has(`{"costs":[{"currency":"EUR","after":{"full_month":"0.00"}},{"currency":"USD","after":{"full_month":"49.00"}}]}`)
	if r := op.want(200, previewPlan, `{"name":"Other","price":{"monthly_fee":"49"}}`); strings.Contains(string(r.body), "costs") {
		t.Errorf("the price stays, but the preview has costs: %s", r.body)
	}

	// Counting deliveries costs money without any change of price.
	op.want(200, "PATCH /plans/"+plan, `{"price":{"per_million_messages":"1000000"}}`)
	queues.pushOne(201)
	queues.want(200, "GET /api/v1/pop/queue/orders?wait=true", nil)
	op.awaitBill(slug, map[string]billedMessages{"push": {1, 0, 1}, "delivery": {0, 1, 0}})
	for _, request := range []string{previewPlan, "POST /clusters/" + slug + "/preview"} {
		costs := decode[wire.PlanPreview](t, op.want(200, request, `{"monthly_basis":"push+delivery"}`).body).Costs
		if len(costs) != 1 || costs[0].Before.FullMonth == costs[0].After.FullMonth {
			t.Errorf("%s: %+v", request, costs)
		}
	}
}

func TestAnExternalIDHasNoInvisibleCharacters(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug := op.want(201, "POST /tenants", m{"slug": uniqueSlug(), "external_id": " cus_8"}).has(`{"external_id":"cus_8"}`).text("slug")
	op.want(200, "PATCH /tenants/"+slug, m{"external_id": "cus_9 \u00a0"}).has(`{"external_id":"cus_9"}`)
	for _, id := range []string{" ", "cus_9\u200b"} {
		op.want(400, "PATCH /tenants/"+slug, m{"external_id": id}).has(`{"field":"external_id"}`)
	}
}
