package control

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// webhooksOfMember returns the cluster's enabled webhooks that a user has created or changed, directly or through a key of
// theirs. The audit log is the only record of that. An operator key without the scope clusters gets none.
func webhooksOfMember(c *call, cluster uuid.UUID, user string) ([]wire.MemberWebhook, error) {
	if !c.console && !c.caller.has(scopeClusters) {
		return nil, nil
	}
	return value[[]wire.MemberWebhook](c, "", `SELECT json_agg(json_build_object('id', id, 'url', url, 'active', active) ORDER BY created_at)
		FROM queengate.webhooks w WHERE cluster_id = $1 AND active AND id::text IN (
			SELECT target FROM queengate.operations WHERE cluster_id = $1 AND action IN ('webhook_created', 'webhook_updated')
				AND actor_id = ANY ($2::uuid::text ||
					ARRAY(SELECT id::text FROM queengate.api_keys WHERE cluster_id = $1 AND creator_user = $2)))`, cluster, user)
}

// disableWebhooksIfAsked applies the parameter disable_webhooks of a removal, and updates the webhooks in place.
func disableWebhooksIfAsked(c *call, webhooks []wire.MemberWebhook) error {
	if c.query.Get("disable_webhooks") != "true" {
		return c.checkChoice("disable_webhooks", "true", "false")
	}
	if !c.console {
		if err := c.require(scopeClusters); err != nil {
			return err
		}
	}
	for i := range webhooks {
		if err := c.exec("", "SELECT queengate.update_webhook($1, NULL, NULL, false)", webhooks[i].ID); err != nil {
			return err
		}
		webhooks[i].Active = false
	}
	return nil
}
