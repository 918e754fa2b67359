package e2e

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

func TestAnOperatorsWebhookIsDeletedWithItsDeliveries(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	id := op.want(201, "POST /webhooks", m{"url": "https://hooks.invalid/", "active": false}).text("id")
	op.exec(t, "INSERT INTO queengate.webhook_deliveries (webhook_id, type, data) SELECT $1::uuid, 'webhook.test', '{}' FROM generate_series(0, 10000)", id)
	op.want(200, "DELETE /webhooks/"+id, nil)
	op.want(404, "DELETE /webhooks/"+id, nil)
}

func TestWebhookInputIsValidated(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	slug, _ := op.newTenant()
	hooks := "/clusters/" + slug + "/webhooks"
	valid := m{"url": "https://hooks.invalid/", "active": false} // disabled, so that nothing is sent
	hook := hooks + "/" + op.want(201, "POST "+hooks, valid).text("id")
	for _, url := range []string{
		"", "hooks.invalid", "http://hooks.invalid", "https://", "https://u:p@hooks.invalid", "https://hooks.invalid:99999",
		"https://hooks.invalid/a b", "https://hooks.invalid/#a", strings.Replace(op.proc.Credentials.OpsURL, "http:", "https:", 1),
	} {
		for _, request := range []string{"POST " + hooks, "PATCH " + hook} {
			op.want(400, request, m{"url": url, "active": false}).has(`{"field":"url"}`)
		}
	}
	op.want(400, "POST "+hooks, m{}).has(`{"field":"url"}`)
	op.want(400, "PATCH "+hook, `{"events":["key.expired"]}`).has(`{"field":"events[0]"}`)
	op.want(400, "PATCH "+hook, `{"events":["cluster.deleted"]}`).has(`{"field":"events"}`)
	op.want(409, "POST "+hook+"/test", nil)
	for range 9 {
		op.want(201, "POST "+hooks, valid)
	}
	op.want(409, "POST "+hooks, valid)
}
