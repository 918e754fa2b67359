//go:build system

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestAStorageBlockOutlastsTheGateway(t *testing.T) {
	s := stack.Start(t, stack.Options{Gateways: 1})
	gateway, cell := s.Gateways[0], s.Cells[0]
	db, err := pgx.Connect(t.Context(), s.DSN)
	noError(t, err)
	defer db.Close(t.Context())
	_, err = db.Exec(t.Context(), `SELECT queengate.set_limit_override($1::uuid, '{"max_retained_bytes":10000}')`, cell.ClusterID)
	noError(t, err)
	send := func(method, path, body string) reply {
		return plainRequest(t, method, "http://"+gateway.Addr+path, "Bearer "+cell.Key, body)
	}
	push := func(queue string, bytes int) reply {
		return send("POST", "/api/v1/push", fmt.Sprintf(`{"items":[{"queue":%q,"payload":%q}]}`, queue, payloadOf(bytes)))
	}
	restart := func() {
		gateway.Stop(t)
		stack.StartServers(t, gateway)
	}
	restart()
	push("a", 9000).shows(t, http.StatusCreated)
	push("b", 500).shows(t, http.StatusCreated)
	restart()
	push("c", 500).shows(t, http.StatusCreated) // 95% blocks nothing by itself
	push("c", 3).shows(t, http.StatusForbidden, "pushes resume at 9000")
	send("DELETE", "/api/v1/resources/queues/c", "").shows(t, http.StatusOK)

	restart()
	trace := fmt.Sprintf(`{"transactionId":"t","partitionId":%q,"data":1}`, cell.ClusterID)
	send("POST", "/api/v1/traces", trace).shows(t, http.StatusForbidden, "retains 9500 of 10000 bytes; pushes resume at 9000")
	push("a", 3).shows(t, http.StatusForbidden, "pushes resume at 9000")
	testkit.Eventually(t, testkit.Patience, "the finding to say that pushes are refused", func() bool {
		var found string
		const sql = `SELECT coalesce(string_agg(f.findings::text, ''), '') FROM queengate.current_findings f
			JOIN queengate.backlogs b USING (cluster_id) WHERE cluster_id = $1 AND b.retained_bytes = 9500`
		noError(t, db.QueryRow(t.Context(), sql, cell.ClusterID).Scan(&found))
		return strings.Contains(found, "Pushes are refused: the storage quota is full")
	})

	send("DELETE", "/api/v1/resources/queues/b", "").shows(t, http.StatusOK)
	testkit.Eventually(t, testkit.Patience, "pushes to resume at 90%", func() bool { return push("b", 500).status == http.StatusCreated })
	restart()
	push("b", 3).shows(t, http.StatusCreated)

	saved := func() (blocked bool) {
		const sql = `SELECT storage_block_limit IS NOT NULL FROM queengate.clusters WHERE id = $1`
		noError(t, db.QueryRow(t.Context(), sql, cell.ClusterID).Scan(&blocked))
		return blocked
	}
	push("c", 600).shows(t, http.StatusCreated)
	testkit.Eventually(t, testkit.Patience, "the next block to be saved", saved)
	_, err = db.Exec(t.Context(), `SELECT queengate.set_limit_override($1::uuid, '{"max_retained_bytes":null}')`, cell.ClusterID)
	noError(t, err)
	testkit.Eventually(t, testkit.Patience, "the block to end with its limit", func() bool {
		return push("c", 3).status == http.StatusCreated && !saved()
	})
}
