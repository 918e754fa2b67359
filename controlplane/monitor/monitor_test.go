package monitor

import (
	"context"
	"strings"
	"testing"
	"time"
)

const summaries = "type, data->>'summary'"

func TestFindingsOfTheControlDatabase(t *testing.T) {
	c := newWorld(t)
	c.options.Site.SupportURL = "https://help.example"
	findingsOnly, all, w := c.listen(c.acme, "{finding.opened,finding.resolved}"), c.hook(c.acme), c.gateway()
	c.query(`SELECT queengate.set_limit_override($1, '{"monthly_msgs_quota": 10}')`, c.acme)
	c.query("INSERT INTO queengate.usage_months VALUES ($1, date_trunc('month', now() AT TIME ZONE 'UTC'), 'g', 10) RETURNING ''", c.acme)
	c.query(`SELECT queengate.issue_api_key($1, name, sha256(name::bytea), rpad(name, 8, '0'), '{read}', NULL,
		now() + hours * interval '1 hour')
		FROM (VALUES ('soon', 100), ('later', 200), ('pipeline', 1)) k (name, hours)`, c.acme)
	c.query(`INSERT INTO queengate.schedules (cluster_id, name, queue, partition, cron, timezone, payload, key_id, next_tick, due_at,
		last_result)
		SELECT $1, status, 'q', 'p', '* * * * *', 'UTC', '', 0, now(), now(), jsonb_build_object('status', status, 'error', 'why')
		FROM unnest('{pushed,skipped}'::text[]) status RETURNING ''`, c.acme)
	c.query(`INSERT INTO queengate.refusals SELECT gen_random_uuid(), $1, now() - interval '4 minutes',
		'{"message":"\u0000","limit":{"name":"msgs"}}'
		FROM generate_series(1, 2) RETURNING ''`, c.acme)
	c.query("UPDATE queengate.clusters SET status = 'suspended', status_reason = 'Invoice 7 is unpaid.' WHERE id = $1 RETURNING ''", c.acme)
	c.pass(4, w)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	card, err := w.Attention(ctx, c.cache.Snapshot().ClusterByID(c.acme))
	c.must(err)
	var shown []string
	for _, item := range card.Items {
		text, _, _ := strings.Cut(item.Text, " on ")
		shown = append(shown, text)
	}
	const suspended = "The cluster is suspended, so its requests are refused (Invoice 7 is unpaid); for help, see https://help.example"
	const full, used, skipped, key = "Pushes are refused: the monthly quota is used up", "Monthly messages limit: 100% used",
		"The schedule skipped skipped its last tick", "The API key soon (soon0000) expires"
	wantRows(t, shown, suspended, full, "Message rate limit: 2 requests refused", skipped, key)
	findingsOnly.want("split_part(data->>'summary', ' on ', 1)", suspended, full, used, skipped, key) // the refusals did not go on
	all.want("type, data->>'kind', data->>'reason'", "cluster.status_changed Invoice 7 is unpaid.", "key.expiring", "key.expiring",
		"finding.opened limit", "finding.opened failing_schedule")

	c.query("DELETE FROM queengate.webhook_deliveries RETURNING ''")
	c.query("UPDATE queengate.refusals SET at = now() RETURNING ''")
	c.query("SELECT queengate.revoke_api_key(cluster_id, id) FROM queengate.api_keys")
	c.pass(4, w)
	all.want(summaries, "finding.opened Message rate limit: 2 requests refused",
		"finding.resolved The API key soon (soon0000) was rotated or revoked")

	c.down = true
	if card, err = w.Attention(ctx, c.cache.Snapshot().ClusterByID(c.acme)); err != nil || card.Complete || len(card.Items) != 4 {
		t.Errorf("without the cell, want an incomplete list; got %+v, %v", card, err)
	}
}
