//go:build system

package e2e

import (
	"strings"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func kafkaExpiriesAreReported(k *kafkaCluster) {
	k.c.override(k.T, `{"max_consumer_groups":1}`)
	k.c.settle(k.T)
	k.create("t", 1)
	k.fill("t", 0, 1)
	seek := func(group, queue string) reply {
		return k.c.call(k, "POST", "/api/v1/consumer-groups/"+group+"/queues/"+queue+"/seek", m{"toEnd": true})
	}
	// A seek leaves the same rows as a commit, whose time the broker would write again in the background.
	seek("abandoned", "t").shows(k.T, 200, `"success":true`)
	tenant := k.c.tenantOf(k.T)
	k.c.exec(k.T, `UPDATE queen.unregistered_groups SET last_poll_at = now() - interval '8 days' WHERE tenant_id = $1`, tenant)
	if seek("new", "misspelt").shows(k.T, 404, `"code":"not_found"`); k.committed("abandoned") != 1 {
		k.Fatal("a refused seek deleted another group's offset")
	}

	k.wantCode("commit in a new group", k.commit("new", "", -1, "t", 1), nil)
	testkit.Eventually(k, time.Minute, "the gateway to log and confirm the expiry", func() bool {
		var waiting int
		k.ok(k.c.db.QueryRow(k.ctx, `SELECT count(*) FROM queen.expired_groups WHERE tenant = $1`, tenant).Scan(&waiting))
		return waiting == 0 && strings.Contains(k.c.proc.Output(), "unused Kafka group expired")
	})
	audit := k.c.call(k, "GET", "/api/admin/v1/audit?action=group_expired&cluster="+k.c.slug, nil, key(k.c.proc.Credentials.OperatorKey))
	audit.shows(k.T, 200, `"target":"abandoned"`)
}
