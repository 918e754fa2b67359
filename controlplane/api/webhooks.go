package control

import (
	"cmp"
	"net/http"
	"reflect"
	"slices"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/wire"
)

// webhookRoutes serves the same handlers for a cluster's webhooks and, with c.cluster unset, for the operator's.
func webhookRoutes() []route {
	const hook = "/webhooks/{webhook}"
	routes := under("/clusters/{cluster}", scopeClusters, roleAdmin, []route{
		{method: "GET", console: "/webhooks", summary: "List webhooks", query: paged(), handler: noBody(listWebhooks)},
		{method: "POST", console: "/webhooks", summary: "Create a webhook", status: http.StatusCreated, handler: withBody(createWebhook)},
		{method: "GET", console: hook, summary: "Get a webhook", handler: noBody(getWebhook)},
		{method: "PATCH", console: hook, summary: "Change, enable or disable a webhook", handler: withBody(patchWebhook)},
		{method: "DELETE", console: hook, summary: "Delete a webhook and its deliveries", handler: noBody(deleteWebhook)},
		{method: "POST", console: hook + "/rotate", summary: "Replace a webhook's signing secret", handler: noBody(rotateWebhook)},
		{method: "POST", console: hook + "/test", summary: "Send a test event", status: http.StatusAccepted, handler: noBody(testWebhook)},
		{
			method: "GET", console: hook + "/deliveries", summary: "List a webhook's deliveries, newest first",
			query: paged("status", "type"), handler: noBody(listDeliveries),
		},
		{
			method: "POST", console: hook + "/deliveries/{delivery}/resend", summary: "Send a delivery again",
			status: http.StatusAccepted, handler: noBody(resendDelivery),
		},
	})
	for i, rt := range routes {
		routes[i].keyScope = "webhooks"
		// The operator's webhooks also report operator keys, so they need every scope.
		rt.admin, rt.console, rt.scope = rt.console, "", scopeAll
		if rt.method == "DELETE" {
			rt.callsCells, rt.handler = true, noBody(deleteOperatorWebhook)
		}
		routes = append(routes, rt)
	}
	return routes
}

const (
	selectWebhooks = `SELECT id, url, events, active, thresholds, created_at, failing_since, last_error,
		(SELECT status FROM queengate.webhook_deliveries WHERE webhook_id = w.id ORDER BY created_at DESC LIMIT 1) AS last_status
	FROM queengate.webhooks w WHERE (cluster_id = $1 OR cluster_id IS NULL AND $1 IS NULL)`

	selectDeliveries = `SELECT id, type, data, status, attempts, created_at,
		CASE WHEN status = 'pending' THEN greatest(next_attempt_at, (SELECT w.paused_until FROM queengate.webhooks w WHERE w.id = $1)) END
			AS next_attempt_at
	FROM queengate.webhook_deliveries WHERE webhook_id = $1`
)

// webhookOwner returns the cluster of the request, or nil for the operator's webhooks.
func webhookOwner(c *call) *uuid.UUID {
	if c.cluster == uuid.Nil {
		return nil
	}
	return &c.cluster
}

func listWebhooks(c *call) (wire.List[wire.Webhook], error) {
	return list[wire.Webhook](c, listing{sql: selectWebhooks, args: []any{webhookOwner(c)}, key: "created_at, id"})
}

func getWebhook(c *call) (wire.Webhook, error) { return readWebhook(c, asID(c.r.PathValue("webhook"))) }

func readWebhook(c *call, id uuid.UUID) (wire.Webhook, error) {
	return one[wire.Webhook](c, "webhook", selectWebhooks+" AND id = $2", webhookOwner(c), id)
}

func checkWebhook(c *call, in wire.WebhookConfig) error {
	ofOperator := webhookOwner(c) == nil
	if !ofOperator && slices.Contains(in.Events, "cluster.deleted") {
		return badField("events", "cluster.deleted is sent only to the operator's webhooks; use cluster.status_changed")
	}
	if !ofOperator && slices.Contains(in.Events, "tenant.signed_up") {
		return badField("events", "tenant.signed_up is sent only to the operator's webhooks")
	}
	if err := c.api.opts.Webhooks.CheckURL(in.URL, ofOperator); in.URL != "" && err != nil {
		return badField("url", "%v", err)
	}
	return nil
}

// checkThresholds refuses thresholds that could never raise an event.
func checkThresholds(c *call, t wire.AlertThresholds, events []string) error {
	if t != (wire.AlertThresholds{}) && webhookOwner(c) == nil {
		return badField("thresholds", "only a cluster's webhooks can have thresholds")
	}
	for event, threshold := range map[string]*int64{eventtext.LagAlert: cmp.Or(t.LagMessages, t.LagSeconds), eventtext.DeadLetterAlert: t.DeadLetters} {
		if threshold != nil && len(events) > 0 && !slices.Contains(events, event) {
			return badField("events", "add %s, or remove its threshold", event)
		}
	}
	return nil
}

// saveThresholds stores new thresholds, if any, and checks the result against the webhook's events.
func saveThresholds(c *call, id uuid.UUID, t *wire.AlertThresholds) (wire.Webhook, error) {
	w, err := readWebhook(c, id)
	if err == nil && t != nil && !reflect.DeepEqual(*t, w.Thresholds) {
		w.Thresholds, err = *t, c.exec("", "SELECT queengate.set_webhook_thresholds($1, $2)", id, t)
	}
	return w, cmp.Or(err, checkThresholds(c, w.Thresholds, w.Events))
}

func createWebhook(c *call, in wire.WebhookConfig) (w wire.Webhook, err error) {
	if in.URL == "" {
		return w, badField("url", "required")
	}
	if err := checkWebhook(c, in); err != nil {
		return w, err
	}
	id := uuid.New()
	secret, stored := c.api.opts.Webhooks.NewSecret(id)
	if err := c.exec("", "SELECT queengate.create_webhook($1, $2, $3, $4, $5, $6)", id, webhookOwner(c), in.URL, in.Events, in.Active, stored); err != nil {
		return w, err
	}
	w, err = saveThresholds(c, id, in.Thresholds)
	w.Secret = secret
	return w, err
}

func patchWebhook(c *call, in wire.WebhookConfig) (wire.Webhook, error) {
	old, err := getWebhook(c)
	e := edit{c, cmp.Or(err, checkWebhook(c, in))}
	changed := cmp.Or(in.URL, old.URL) != old.URL || in.Events != nil && !slices.Equal(in.Events, old.Events) || differs(in.Active, old.Active)
	e.set(changed, "", "SELECT queengate.update_webhook($1, nullif($2, ''), $3, $4)", old.ID, in.URL, in.Events, in.Active)
	return edited(e, func(c *call) (wire.Webhook, error) { return saveThresholds(c, old.ID, in.Thresholds) })
}

func deleteWebhook(c *call) (wire.OK, error) {
	w, err := getWebhook(c)
	if err != nil {
		return wire.OK{}, err
	}
	return c.act("SELECT queengate.delete_webhook($1)", w.ID)
}

// deleteOperatorWebhook deletes the deliveries before it takes the write lock, because they cover all clusters.
func deleteOperatorWebhook(c *call) (out wire.OK, _ error) {
	w, err := getWebhook(c)
	for more := true; more && err == nil; {
		more, err = value[bool](c, "", "SELECT queengate.delete_webhook_deliveries($1)", w.ID)
	}
	if err == nil {
		err = c.transact(func() (err error) {
			if err = c.checkIfMatch(); err == nil { // again, because the first check had no lock
				out, err = deleteWebhook(c)
			}
			return err
		})
	}
	return out, err
}

func rotateWebhook(c *call) (wire.Webhook, error) {
	w, err := getWebhook(c)
	if err != nil {
		return w, err
	}
	var stored []byte
	w.Secret, stored = c.api.opts.Webhooks.NewSecret(w.ID)
	return w, c.exec("", "SELECT queengate.rotate_webhook_secret($1, $2)", w.ID, stored)
}

func listDeliveries(c *call) (page wire.List[wire.WebhookDelivery], err error) {
	w, err := getWebhook(c)
	if err != nil {
		return page, err
	}
	return list[wire.WebhookDelivery](c, listing{
		sql: selectDeliveries, args: []any{w.ID}, key: "created_at, id", desc: true,
		filters: []string{"type"}, choices: map[string][]string{"status": {"pending", "delivered", "failed"}},
	})
}

func testWebhook(c *call) (wire.WebhookDelivery, error) {
	return queueDelivery(c, func(webhook uuid.UUID) (uuid.UUID, error) {
		return value[uuid.UUID](c, "", "SELECT queengate.test_webhook($1)", webhook)
	})
}

func resendDelivery(c *call) (wire.WebhookDelivery, error) {
	return queueDelivery(c, func(webhook uuid.UUID) (uuid.UUID, error) {
		id := asID(c.r.PathValue("delivery"))
		return id, c.exec("", "SELECT queengate.resend_webhook_delivery($1, $2)", webhook, id)
	})
}

// queueDelivery calls queue for the webhook in the path, if it is enabled, and returns the delivery that queue names.
func queueDelivery(c *call, queue func(webhook uuid.UUID) (uuid.UUID, error)) (d wire.WebhookDelivery, err error) {
	w, err := getWebhook(c)
	if err != nil {
		return d, err
	}
	if !w.Active {
		return d, wire.Errorf(wire.Conflict, "the webhook is disabled: enable it first")
	}
	id, err := queue(w.ID)
	if err != nil {
		return d, err
	}
	return one[wire.WebhookDelivery](c, "delivery", selectDeliveries+" AND id = $2", w.ID, id)
}
