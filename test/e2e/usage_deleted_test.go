//go:build system

package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestUsageOutlivesItsTenant(t *testing.T) {
	t.Parallel()
	avoidMonthEnd()
	s := shared(t)
	op := s.asOperator(t)
	slug, app := op.newTenant()
	export := func(filter string) []wire.UsageRow {
		s.exec(t, "DELETE FROM queengate.leases WHERE task = 'usage_export'") // as if a minute had passed
		return decode[wire.List[wire.UsageRow]](t, op.get("/usage/export?"+filter).body).Items
	}
	app.want(201, "POST /api/v1/push", items("q", "p", "a", 3))
	app.want(200, "PUT /api/v1/kv/n/k", m{"value": strings.Repeat("x", 5000), "forever": true})
	var before []wire.UsageRow
	testkit.Eventually(t, time.Minute, "KV storage to be exported", func() bool {
		before = export("tenant=" + slug)
		return sumUsage(before).stored == 3 && slices.ContainsFunc(before, func(r wire.UsageRow) bool { return r.Op == "storage" && r.KVBytes > 5000 })
	})
	op.get("/usage?group=month&tenant=" + slug).has(`{"items":[{"retained_bytes":21,"kv_bytes":5004}]}`)

	app.want(201, "POST /api/v1/push", items("q", "p", "b", 4))
	s.exec(t, "SELECT queengate.delete_tenant(id, true) FROM queengate.tenants WHERE slug = $1", slug)
	var after []wire.UsageRow
	testkit.Eventually(t, time.Minute, "the last push to be exported", func() bool {
		after = export("tenant=" + slug)
		return sumUsage(after).stored == 7
	})
	if !slices.Equal(after[:len(before)], before) {
		t.Errorf("the deletion changed exported records from %+v to %+v", before, after)
	}

	// The next owner of the slug starts from zero, and the id still finds the former one.
	op.want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "local"})
	op.get("/usage?group=month&tenant=" + slug).has(`{"items":[]}`)
	op.get("/usage?group=month&cluster="+before[0].ClusterID.String()).has(`{"items":[{"tenant":%q,"messages_stored":7}]}`, slug)
}
