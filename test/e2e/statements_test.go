//go:build system

package e2e

import (
	"encoding/csv"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestStatementsFromRealTraffic(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	s := start(t, stack.Options{})
	op := s.asOperator(t)
	slug, queues := op.newTenant()
	gone, goneQueues := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	for _, r := range []adminReply{admin.get("/auth/me"), op.operatorSession().get("/auth/me"), op.get("/plans/free"), op.get("/tenants/" + slug)} {
		if body := string(r.body); strings.Contains(body, "billing") || strings.Contains(body, "price") || strings.Contains(body, "external_id") {
			t.Errorf("without prices: %s", body)
		}
	}
	queues.pushOne(201)
	admin.get("/api/console/cost").has(`{"totals":[]}`)

	op.want(400, "PATCH /plans/free", `{"price":{"currency":"JPY","monthly_fee":"9.50"}}`).has(`{"field":"price.monthly_fee"}`)
	op.want(400, "PATCH /plans/free", `{"price":{"currency":"EUR","monthly_fee":49}}`).has(`{"field":"price.monthly_fee"}`)
	op.want(200, "PATCH /plans/free", `{"price":{"currency":"eur","per_million_messages":"250000"}}`).has(`{"price":{"currency":"EUR","per_million_messages":"250000.00"}}`)
	op.want(200, "PATCH /plans/free", `{"name":"Metered"}`).has(`{"price":{"currency":"EUR"}}`)
	op.want(200, "PATCH /tenants/"+slug, `{"external_id":"=cus_1"}`)
	op.want(200, "PATCH /tenants/"+gone, `{"external_id":"cus_2"}`)
	op.exec(t, `SELECT queengate.create_webhook(gen_random_uuid(), id, 'https://localhost:1', '{statement.issued}', true, '')
		FROM (SELECT id FROM queengate.clusters WHERE slug = $1 UNION SELECT NULL) c`, slug)
	for range 3 {
		queues.pushOne(201)
	}
	goneQueues.pushOne(201)
	admin.get("/auth/me").has(`{"billing":true}`)
	admin.get("/api/console/cost").has(`{"totals":[{"currency":"EUR","total":"0.75"}]}`) // not the message from before the price
	op.want(202, "DELETE /tenants/"+gone+"?force=true", nil)

	tenantID := op.get("/tenants/" + slug).text("id")
	exported := func(tenant string) wire.UsageRow {
		return decode[wire.List[wire.UsageRow]](t, op.get("/usage/export?tenant="+tenant).body).Items[0]
	}
	first := exported(slug)
	op.want(200, "PUT /clusters/"+slug+"/plan", `{"plan":"dev"}`)
	op.want(200, "PATCH /tenants/"+slug, `{"external_id":"=cus_3"}`)
	if again := exported(slug); first.TenantID.String() != tenantID || again.ID != first.ID || again.Plan != "free" || again.ExternalID != "=cus_1" {
		t.Errorf("the record was %+v and is %+v", first, again)
	}
	if r := exported(gone); r.ExternalID != "cus_2" || r.Plan != "free" {
		t.Errorf("record of the deleted tenant: %+v", r)
	}
	admin.get("/api/console/plan-history").has(`{"items":[{"plan":"dev","to":null},{"plan":"free","price":{"currency":"EUR"}},{"plan":"free"}]}`)

	op.exec(t, `CREATE OR REPLACE FUNCTION queengate.billing_clock() RETURNS timestamptz LANGUAGE sql
		AS $$ SELECT date_trunc('month', now(), 'UTC') + interval '32 days' $$`)
	testkit.Eventually(t, time.Minute, "both statements", func() bool {
		return len(op.get("/statements?tenant="+slug).column("id")) == 1 && len(op.get("/statements?tenant="+gone).column("id")) == 1
	})
	op.get("/statements?tenant=" + gone).has(`{"items":[{"total":"0.25","external_id":"cus_2"}]}`)
	id := admin.get("/api/console/statements").has(`{"items":[{"total":"0.75"}]}`).column("id")[0]
	admin.get("/api/console/statements/" + id).has(`{"lines":[{"kind":"fee","amount":"0.00"},{"kind":"messages","quantity":3,"amount":"0.75"}]}`)
	rows, err := csv.NewReader(strings.NewReader(string(admin.get("/api/console/statements/" + id + "?format=csv").body))).ReadAll()
	if err != nil || len(rows) != 3 || rows[2][4] != "'=cus_3" || strings.Join(rows[2][12:], " ") != "3 0 250000.00 1000000 0.75 EUR" {
		t.Errorf("CSV: %q, %v", rows, err)
	}
	op.want(400, "GET /statements?month=2030-1", nil)
	op.want(404, "GET /statements?tenant=nobody", nil)

	event := admin.get("/api/console/webhooks/"+admin.get("/api/console/webhooks").column("id")[0]+"/deliveries").
		has(`{"items":[{"type":"statement.issued","data":{"statement_id":%q}}]}`, id)
	events := op.get("/webhooks/" + op.get("/webhooks").column("id")[0] + "/deliveries")
	if strings.Contains(string(event.body), "total") || strings.Count(string(events.body), id) != 1 || !strings.Contains(string(events.body), `"total":"0.75"`) {
		t.Errorf("the cluster's events: %s\nthe operator's: %s", event.body, events.body)
	}
}
