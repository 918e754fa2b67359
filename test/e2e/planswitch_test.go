//go:build system

package e2e

import (
	"strings"
	"testing"
)

func TestSelfServicePlanChanges(t *testing.T) {
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, queues := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	plan := func(fee string, more m) string {
		body := m{"code": uniqueSlug(), "self_service": true, "price": m{"currency": "EUR", "monthly_fee": fee}}
		for field, value := range more {
			body[field] = value
		}
		return op.want(201, "POST /plans", body).text("code")
	}
	small, medium, large := plan("10", m{"limits": m{"max_queues": 0}}), plan("20", nil), plan("30", nil)
	change := func(status int, code string) adminReply {
		t.Helper()
		return admin.want(status, "PUT /api/console/plan", m{"plan": code})
	}
	refused := func(code, cause string) {
		t.Helper()
		obstacle := admin.want(200, "POST /api/console/plan/preview", m{"plan": code}).text("obstacle")
		if !strings.Contains(obstacle, cause) {
			t.Errorf("obstacle %q, want %q", obstacle, cause)
		}
		change(409, code).has(`{"error":%q}`, "plan: "+obstacle)
	}
	// The audit log cannot be changed, so another cluster stands for one with older changes.
	switched := func(times int, ago string) {
		slug, queues = op.newTenant()
		_, admin = op.newMember(slug, "admin")
		op.want(200, "PUT /clusters/"+slug+"/plan", m{"plan": large})
		op.exec(t, `INSERT INTO queengate.operations (at, tenant_id, cluster_id, actor, action)
			SELECT now() - $3::text::interval, tenant_id, id, 'user', 'plan_switched' FROM queengate.clusters, generate_series(1, $2::int) WHERE slug = $1`, slug, times, ago)
	}

	// A plan that the operator assigned cannot be left.
	admin.get("/api/console/plans").has(`{"items":[{"code":"free","current":true}]}`)
	change(400, medium)
	op.want(200, "PUT /clusters/"+slug+"/plan", m{"plan": medium})
	for _, hidden := range []string{"pro", plan("5", m{"active": false})} {
		change(400, hidden).has(`{"error":%q}`, change(400, "unknown").text("error"))
	}
	refused(plan("40", m{"cell_class": "dedicated"}), "dedicated cell")
	refused(plan("40", m{"price": m{"currency": "USD"}}), "currency")

	queues.pushOne(201)
	queues.pushOne(201)
	refused(plan("5", m{"limits": m{"monthly_msgs_quota": 1}}), "2 messages this month")
	refused(plan("5", m{"limits": m{"max_retained_bytes": 0}}), "stores more")
	admin.want(200, "POST /api/console/plan/preview", m{"plan": small}).
		has(`{"currency":"EUR","before":{"full_month":"20.00"},"after":{"full_month":"10.00"},"limits":{"items":[{"limit":"queues","over_now":true}]}}`)
	op.want(200, "PUT /clusters/"+slug+"/overrides", m{"max_queues": 500})
	refused(large, "custom limits")
	op.want(200, "PUT /clusters/"+slug+"/overrides", m{})
	op.want(200, "PUT /tenants/"+slug+"/status", m{"status": "grace"})
	refused(large, "not active")
	op.want(200, "PUT /tenants/"+slug+"/status", m{"status": "active"})

	change(200, small).has(`{"code":%q,"current":true}`, small)
	change(200, large)
	change(200, large) // no change, and so no history
	refused(medium, "24 hours")
	admin.get("/api/console/plan-history").has(`{"items":[{"plan":%q},{"plan":%q},{"plan":%q},{"plan":"free"}]}`, large, small, medium)

	switched(4, "25 hours")
	change(200, medium)
	refused(large, "5 times in 30 days")
	switched(5, "31 days")
	change(200, medium)
}
