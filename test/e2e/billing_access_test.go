//go:build system

package e2e

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestBillingStaysReadableAfterSuspensionAndDeletion(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t), "QUEENGATE_GATEWAY_WIPE_SETTLE=0s")
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	_, viewer := op.newMember(slug, "viewer")
	plan := op.want(201, "POST /plans", m{"code": uniqueSlug(), "price": m{"currency": "EUR", "monthly_fee": "49"}}).text("code")
	op.want(200, "PUT /clusters/"+slug+"/plan", m{"plan": plan})
	issue := func(tenant string) string {
		id := uuid.NewString()
		op.exec(t, `INSERT INTO queengate.statements SELECT $2, id, slug, NULL, '2020-01', 'UTC', '2020-01-01Z', '2020-02-01Z', 'EUR', 49, '[]', now()
			FROM queengate.tenants WHERE slug = $1`, tenant, id)
		return id
	}
	own, foreign := issue(slug), issue(other)
	readable := func() {
		t.Helper()
		admin.get("/auth/me").has(`{"billing":true}`)
		admin.get("/api/console/statements").has(`{"items":[{"id":%q}]}`, own)
		admin.with(header(wire.HeaderActCluster, slug)).get("/api/console/statements/" + own)
		admin.get("/api/console/cost")
		admin.want(404, "GET /api/console/statements/"+foreign, nil)
		admin.want(403, "GET /api/console/keys", nil)
		admin.want(403, "PUT /api/console/plan", m{"plan": plan})
		viewer.want(403, "GET /api/console/statements", nil)
	}

	op.want(200, "PUT /tenants/"+slug+"/status", m{"status": "suspended"})
	readable()
	admin.get("/api/console/plans")
	admin.with(host(slug + ".localhost")).get("/api/console/plan-history")

	op.want(200, "PUT /tenants/"+slug+"/status", m{"status": "active"})
	op.want(202, "DELETE /clusters/"+slug, nil)
	readable()
	testkit.Eventually(t, 2*time.Minute, "the cluster to be gone", func() bool {
		return op.do("GET /clusters/"+slug, nil).status == 404
	})
	readable()

	// With a new cluster, its roles decide again.
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": uniqueSlug()})
	admin.want(403, "GET /api/console/statements", nil)
}
