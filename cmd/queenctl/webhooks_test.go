package main

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/wire"
)

func TestWebhookCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	receiver := httptest.NewTLSServer(http.NotFoundHandler())
	defer receiver.Close()
	c.fails("not public", "webhooks", "create", c.cluster, receiver.URL)
	url := strings.Replace(receiver.URL, "127.0.0.1", "localhost", 1) // a name is checked when sending
	id := decode[wire.Webhook](c, "webhooks", "create", c.cluster, url, "--events", "key.expiring").ID.String()
	c.prints("key.expiring", "webhooks", "list", c.cluster)
	c.prints(" all ", "webhooks", "update", c.cluster, id, "--events", "all")
	c.prints("whsec_", "webhooks", "rotate", c.cluster, id)
	c.prints(`"lag_seconds": 300`, "webhooks", "update", c.cluster, id, "--thresholds", "lag=10k,age=5m,dead-letters=0", "--json")
	c.fails("at most once", "webhooks", "update", c.cluster, id, "--thresholds", "lags=1")
	for _, step := range []struct {
		flag string
		want wire.AlertThresholds
	}{
		{"lag=5", wire.AlertThresholds{LagMessages: new(int64(5)), LagSeconds: new(int64(300)), DeadLetters: new(int64(0))}},
		{"age=none,dead-letters=2", wire.AlertThresholds{LagMessages: new(int64(5)), DeadLetters: new(int64(2))}},
		{"none", wire.AlertThresholds{}},
	} {
		hook := decode[wire.Webhook](c, "webhooks", "update", c.cluster, id, "--thresholds", step.flag)
		if !reflect.DeepEqual(hook.Thresholds, step.want) {
			t.Errorf("wrong thresholds after --thresholds %s: %s", step.flag, c.ok("webhooks", "list", c.cluster, "--json"))
		}
	}

	delivery := decode[wire.WebhookDelivery](c, "webhooks", "test", c.cluster, id).ID.String()
	c.prints(delivery, "webhooks", "deliveries", c.cluster, id, "--status", "pending")
	c.prints("webhook.test pending", "webhooks", "resend", c.cluster, id, delivery)
	c.ok("webhooks", "update", c.cluster, id, "--active", "false")
	c.fails("disabled", "webhooks", "test", c.cluster, id)

	c.fails("not found", "operator-webhooks", "delete", id, "--yes")
	c.ok("webhooks", "delete", c.cluster, id, "--yes")
	c.fails("not found", "webhooks", "deliveries", c.cluster, id)
}

func TestWebhookCommandsWorkWithATenantsKey(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	key := decode[wire.APIKey](c, "keys", "create", c.cluster, "hooks", "--scopes", "webhooks").Key
	c.fails("cannot be combined with the scope webhooks", "keys", "create", c.cluster, "narrow", "--scopes", "webhooks", "--only-produce", "q")
	// An explicit address bypasses the context, which has the operator's key.
	c.env["QUEENCTL_KEY"] = c.ok("keys", "create", c.cluster, "admin", "--scopes", "admin,keys")
	c.env["QUEENCTL_URL"] = stack.Shared(t).Up.Credentials.GatewayURL
	c.fails("needs the scope webhooks", "webhooks", "list", c.cluster)

	c.env["QUEENCTL_KEY"] = key
	id := decode[wire.Webhook](c, "webhooks", "create", c.cluster, "https://hooks.invalid", "--events", "finding.opened", "--active", "false").ID.String()
	c.prints("finding.opened", "webhooks", "list", c.cluster)
	c.ok("webhooks", "deliveries", c.cluster, id)
	c.fails("403", "webhooks", "list", "demo")
	c.fails("operator key", "operator-webhooks", "list")
	c.ok("webhooks", "delete", c.cluster, id, "--yes")
}
