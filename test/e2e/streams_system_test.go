//go:build system

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestStreamsPauseAndTenantDeletion(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	q, op := s.newStreamQuery(t, ""), s.asOperator(t)
	op.want(200, "PUT /cells/local/maintenance", `{"streams":true}`)
	for _, route := range []string{"queries", "cycle", "claim"} {
		q.post(503, route, registration("s")).has(`{"code":"streams_disabled"}`)
	}
	q.post(200, "state/get", m{})
	op.want(200, "PUT /cells/local/maintenance", `{"streams":false,"push":true}`)
	q.post(503, "cycle", sinkItems(1)).has(`{"code":"maintenance"}`)
	q.post(200, "cycle", setState("v")).has(`{"success":true}`)

	op.want(202, "DELETE /tenants/"+q.cluster.slug, nil)
	testkit.Eventually(t, time.Minute, "the query and its state to be deleted", func() (gone bool) {
		const sql = `SELECT NOT EXISTS (SELECT FROM queen.stream_state UNION ALL SELECT FROM queen.stream_queries)`
		return s.db.QueryRow(t.Context(), sql).Scan(&gone) == nil && gone
	})
}
