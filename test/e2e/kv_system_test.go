//go:build system

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestKVPauseFeatureAndTenantDeletion(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{})
	c, operator := kvCluster{s.newCluster(t, ""), t}, s.asOperator(t)
	put, rider := "["+kvPut("k", "1")+"]", `{"operations":[],"kv":[`+kvPut("k", "1")+`]}`
	putAnswers := func(status int) {
		testkit.Eventually(t, 30*time.Second, fmt.Sprint("status ", status), func() bool { return c.call(t, "POST", "/api/v1/kv", put).status == status })
	}
	operator.want(200, "PUT /cells/local/maintenance", `{"kv":true}`)
	putAnswers(503)
	c.want(503, "GET /kv/n/k", nil).has(`{"code":"kv_disabled"}`)
	c.want(403, "POST /transaction", rider).has(`{"code":"kv_disabled"}`)
	c.push(t, items("q", "p", "t", 1))
	operator.want(200, "PUT /cells/local/maintenance", `{"kv":false}`)
	putAnswers(200)

	c.batch(kvPut("kept", "1"))
	s.exec(t, `UPDATE queengate.plans SET features = features - 'kv' WHERE code = 'dedicated-s'`)
	putAnswers(403)
	c.want(403, "POST /transaction", rider).has(`{"code":"feature_gated"}`)
	c.gives(kvOp("delete", "k"), `"applied":true`)

	operator.want(202, "DELETE /tenants/"+c.slug, nil)
	testkit.Eventually(t, time.Minute, "the keys to be deleted", func() (gone bool) {
		return s.db.QueryRow(t.Context(), `SELECT NOT EXISTS (SELECT FROM queen.kv UNION ALL SELECT FROM queen.kv_usage)`).Scan(&gone) == nil && gone
	})
}
