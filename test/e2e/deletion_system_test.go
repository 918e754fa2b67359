//go:build system

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestAClusterThatIsBeingDeletedIsNotCalledSuspended(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t), "QUEENGATE_GATEWAY_WIPE_SETTLE=1h")
	slug, queues := op.newTenant()
	_, admin := op.newMember(slug, "admin")
	wantRefusals := func(state string) {
		t.Helper()
		const refusal = `{"code":"cluster_suspended","error":"the cluster is %s"}`
		queues.pushOne(403).has(refusal, state)
		queues.want(403, "GET /api/console/limits", nil).has(refusal, state)
		admin.want(403, "GET /api/console/limits", nil).has(refusal, state)
	}
	op.want(200, "PUT /clusters/"+slug+"/status", m{"status": "suspended"})
	wantRefusals("suspended")
	op.want(202, "DELETE /clusters/"+slug, nil)
	wantRefusals("being deleted")
}

// wipeCluster deletes a cluster, and waits until it is gone.
func (a adminClient) wipeCluster(slug string) {
	a.t.Helper()
	a.want(202, "DELETE /clusters/"+slug, nil)
	testkit.Eventually(a.t, testkit.Patience, "the cluster to be gone", func() bool { return a.do("GET /clusters/"+slug, nil).status == 404 })
}

func TestAuditKeepsADeletedClusterWithItsTenant(t *testing.T) {
	t.Parallel()
	op := startLogins(t, testkit.FreeAddr(t), "QUEENGATE_GATEWAY_WIPE_SETTLE=0s")
	slug, _ := op.newTenant()
	other, _ := op.newTenant()
	reused := uniqueSlug()
	email, owner := op.newMember(slug, "admin")
	op.want(201, "POST /tenants/"+slug+"/owners", m{"email": email})
	otherEmail, otherOwner := op.newMember(other, "admin")
	op.want(201, "POST /tenants/"+other+"/owners", m{"email": otherEmail})
	_, partialAdmin := op.newMember(slug, "admin")
	id := op.want(201, "POST /clusters", m{"tenant": slug, "slug": reused, "cell": "local"}).text("id")
	op.want(201, "POST /clusters", m{"tenant": slug, "slug": slug + "-kept", "cell": "local"})
	inCluster, inOther := owner.with(header(wire.HeaderActCluster, slug)), otherOwner.with(header(wire.HeaderActCluster, other))

	const scheduled = "action=cluster_deletion_scheduled"
	inCluster.want(202, "POST /api/console/clusters/"+reused+"/deletion", m{"confirm": reused})
	inCluster.wantAuditActions(scheduled) // the owner can still select that cluster
	op.wipeCluster(reused)
	op.want(201, "POST /clusters", m{"tenant": other, "slug": reused, "cell": "local"})
	for _, filter := range []string{"", "&cluster=" + reused, "&cluster=" + id} {
		inCluster.get("/api/console/audit?"+scheduled+filter).has(`{"items":[{"actor_name":%q,"cluster":%q}]}`, email, reused)
		partialAdmin.wantAuditActions(scheduled + filter)
		inOther.wantAuditActions(scheduled + filter)
		otherOwner.with(header(wire.HeaderActCluster, reused)).wantAuditActions(scheduled + filter)
	}
	op.wipeCluster(reused)
	inCluster.get("/api/console/audit?action=cluster_deleted&cluster="+reused).has(`{"items":[{"cluster_id":%q}]}`, id)
	inOther.wantAuditActions("cluster=" + id)

	// Without any cluster, only owners can read the log.
	op.exec(t, `SELECT queengate.set_billing_role(t.id, ARRAY(SELECT id FROM queengate.users WHERE tenant_id = t.id AND email <> $2))
		FROM queengate.tenants t WHERE slug = $1`, slug, email)
	op.wipeCluster(slug + "-kept")
	op.wipeCluster(slug)
	owner.wantAuditActions("action=cluster_deleted", "cluster_deleted", "cluster_deleted", "cluster_deleted")
	partialAdmin.want(403, "GET /api/console/audit", nil)
	partialAdmin.want(403, "GET /api/console/audit/feed", nil)
}
