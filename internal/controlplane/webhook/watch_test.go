package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/usagewire"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

const failingGroup = `[{"name":"g","queue":"q","failing":true,"retrying":2,"lagMessages":2,"lastError":"card 4111"}]`

// cell stands in for the brokers. Only the cluster acme has data.
type cell struct {
	*world
	book    *plans.Book
	options func(*Options)

	mu                 sync.Mutex
	groups, queues     string
	storage            int64
	switches           wire.CellMaintenance
	down, moved, quiet bool // quiet: acme's storage does not change
	reads              map[string]int
}

func newCell(t *testing.T) *cell {
	w := newWorld(t)
	return &cell{world: w, book: plans.NewBook(slog.New(slog.DiscardHandler), w.pool, time.Hour), options: func(*Options) {}, reads: map[string]int{}}
}

func (c *cell) failure() error {
	if c.down {
		return errors.New("the cell is down")
	}
	return nil
}

func (c *cell) read(_ context.Context, cluster *plans.Cluster, path string, out any) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	groups, queues := "", ""
	if cluster.ID == c.acme {
		groups, queues = c.groups, c.queues
	}
	if c.down || c.moved {
		return errors.New("status 503")
	}
	if strings.HasSuffix(path, "/consumer-groups") {
		c.reads[cluster.Slug]++
		return json.Unmarshal([]byte(cmp.Or(groups, "[]")), out)
	}
	return json.Unmarshal([]byte(`{"queues":[`+queues+`]}`), out)
}

// watcher returns the watch of a new gateway.
func (c *cell) watcher() *watch {
	return &watch{Service: c.gateway(func(o *Options) {
		o.Snapshot, o.Read, o.PublicURL, o.CheckInterval = c.book.Snapshot, c.read, "https://queues.example", 15*time.Second
		o.Maintenance = func(context.Context, string, wire.CellMaintenance) (wire.CellMaintenance, error) {
			return c.switches, c.failure()
		}
		o.Changes = func(_ context.Context, _ string, since usagewire.Cursor) (usagewire.Changes, error) {
			changes := usagewire.Changes{Complete: since.Transaction > 0, Next: usagewire.Cursor{Transaction: 1}}
			if !c.quiet {
				changes.Changed = []uuid.UUID{c.book.Snapshot().ClusterByID(c.acme).BrokerTenant}
			}
			return changes, c.failure()
		}
		o.Levels = func(_ context.Context, _ string, tenants []uuid.UUID, each func(uuid.UUID, string, int64)) error {
			for _, tenant := range tenants {
				if each(tenant, plans.LimitStorage, 0); !c.moved && tenant == c.book.Snapshot().ClusterByID(c.acme).BrokerTenant {
					each(tenant, plans.LimitStorage, c.storage)
				}
			}
			return nil
		}
		c.options(o)
	})}
}

// pass lets some check intervals pass. In each, all the gateways check at once, as if each held the lease.
func (c *cell) pass(checks int, gateways ...*watch) {
	c.t.Helper()
	c.must(c.book.Load(c.t.Context()))
	for range checks {
		interval := gateways[0].opts.CheckInterval
		c.query("UPDATE queengate.findings SET since = since - $1::interval RETURNING ''", interval)
		var running sync.WaitGroup
		for _, w := range gateways {
			w.id = "all"
			for _, cell := range w.cells {
				for _, cluster := range cell.clusters {
					cluster.activeAt, cluster.readAt = cluster.activeAt.Add(-interval), cluster.readAt.Add(-interval)
					cluster.dueAt, cluster.pauseUntil = cluster.dueAt.Add(-interval), cluster.pauseUntil.Add(-interval)
				}
			}
			running.Go(func() {
				if err := w.check(c.t.Context()); err != nil && !c.down && !c.moved {
					c.t.Error(err)
				}
			})
		}
		running.Wait()
	}
}

func (c *cell) listen(cluster any, events string) *hook {
	h := c.hook(cluster, 200)
	c.query("SELECT queengate.update_webhook($1, NULL, $2::text::text[], NULL)", h.id, events)
	return h
}

const summaries = "type, data->>'summary'"

func TestLastingProblemIsReportedOnceAndAgainWhenItEnds(t *testing.T) {
	c := newCell(t)
	own, rival, other := c.hook(c.acme, 200), c.hook(c.rival, 200), c.listen(c.acme, "{key.expiring}")
	gateways := []*watch{c.watcher(), c.watcher(), c.watcher()}

	c.groups = failingGroup
	c.pass(2, gateways[0])
	c.groups = ""
	c.pass(1, gateways[0])
	c.groups = failingGroup
	c.pass(3, gateways[0])
	own.want(summaries) // neither time has lasted

	opened := "finding.opened Jobs in q are failing for g, with 2 retrying"
	c.pass(3, gateways...)
	own.want(summaries, opened)
	c.groups = ""
	c.pass(2, gateways...)
	c.groups = failingGroup
	c.pass(5, c.watcher())
	own.want(summaries, opened)

	c.groups = ""
	c.pass(6, gateways...)
	own.want(summaries, opened, "finding.resolved Jobs in q are no longer failing for g")
	if ids := c.query("SELECT DISTINCT data->>'finding_id' FROM queengate.webhook_deliveries WHERE data::text NOT LIKE '%4111%'"); len(ids) != 1 {
		t.Errorf("want one finding id and no error text in the events, got %q", ids)
	}
	rival.want("type")
	other.want("type")
}

func TestFindingsOutlastAnOutageAndAMove(t *testing.T) {
	c := newCell(t)
	h, w := c.listen(c.acme, "{finding.opened,finding.resolved}"), c.watcher()
	c.query(`SELECT queengate.set_limit_override($1, '{"max_retained_bytes": 100}')`, c.acme)
	c.groups, c.storage = failingGroup, 85
	c.pass(4, w)
	const kinds = "SELECT type || ' ' || (data->>'kind') FROM queengate.webhook_deliveries ORDER BY 1"
	wantRows(t, c.query(kinds), "finding.opened failing_jobs", "finding.opened limit")

	c.moved = true // the old cell reports no storage, and refuses to list the queues
	c.pass(6, w)
	c.moved, c.down = false, true
	c.query("SELECT queengate.set_tenant_status((queengate.cluster($1)).tenant_id, 'grace')", c.acme)
	c.pass(6, w)
	c.down, c.storage = false, 76 // not yet five points below
	c.pass(6, w)
	wantRows(t, c.query(kinds), "finding.opened failing_jobs", "finding.opened limit", "finding.opened status")

	c.query("DELETE FROM queengate.webhook_deliveries RETURNING ''")
	c.switches.Pop, c.groups = new(true), `[{"name":"g","queue":"q","stopped":true,"lastPollAt":"2020-01-01T00:00:00Z"}]`
	c.pass(6, w)
	h.want(summaries, "finding.opened Deliveries paused by an operator: consumers receive no messages")
}

func TestQuietClustersAreNotRead(t *testing.T) {
	c := newCell(t)
	h, w := c.hook(c.acme, 200), c.watcher()
	c.quiet, c.queues = true, `{"name":"q","messages":{"deadLetter":1}}`
	c.pass(20, w)
	h.want(summaries, "finding.opened 1 dead letter to review in q")
	if c.reads["acme"] != 4 || c.reads["rival"] != 0 {
		t.Errorf("want four readings to report the dead letter, and none of the unwatched cluster; got %v", c.reads)
	}

	// A new group fails on old messages, which changes no storage. Their backlog is then read at growing intervals.
	c.groups, c.queues = failingGroup, `{"name":"q","messages":{"deadLetter":1,"pending":2}}`
	c.query(`INSERT INTO queengate.usage VALUES ($1, 'minute', now() AT TIME ZONE 'UTC' - interval '1 minute', $1, 'pop', 0, 1, 0, 0, 0, 2, 0, 0, 0, 0) RETURNING ''`, c.acme)
	c.pass(1, w)
	c.query("DELETE FROM queengate.usage RETURNING ''")
	c.pass(40, w)
	h.want("data->>'kind'", "dead_letters", "failing_jobs")
	if n := c.reads["acme"] - 4; n < 6 || n > 12 {
		t.Errorf("a backlog was read %d times in ten minutes", n)
	}
}

func TestReadingsAndFindingsAreBounded(t *testing.T) {
	c := newCell(t)
	c.query("SELECT queengate.create_cluster((queengate.cluster($1)).tenant_id, 'c' || n, 'free', 'eu') FROM generate_series(1, 130) n", c.rival)
	operator, w := c.hook(nil, 200), c.watcher()
	for i := range maxPerKind + 5 {
		c.queues += `{"name":"` + strings.Repeat("q", i+1) + `","messages":{"deadLetter":1}},`
	}
	c.queues += `{"name":"large","partitions":40000}`
	c.pass(1, w)
	if n := len(c.reads); n > maxReadsPerCheck || c.reads["acme"] != 1 {
		t.Errorf("the first check read %d clusters, and the active one %d times", n, c.reads["acme"])
	}
	c.pass(3, w)
	if len(c.reads) != 132 || c.reads["acme"] != 2 {
		t.Errorf("four checks read %d clusters, and the large one %d times", len(c.reads), c.reads["acme"])
	}
	wantRows(t, c.query("SELECT count(*)::text FROM queengate.webhook_deliveries"), "20")

	c.query("SELECT queengate.delete_webhook($1)", operator.id)
	c.pass(1, w)
	wantRows(t, c.query("SELECT id FROM queengate.findings"))
}

func TestFindingsOfTheControlDatabase(t *testing.T) {
	c := newCell(t)
	c.options = func(o *Options) { o.SupportURL = "https://help.example" }
	findingsOnly, all, w := c.listen(c.acme, "{finding.opened,finding.resolved}"), c.hook(c.acme, 200), c.watcher()
	c.query(`SELECT queengate.set_limit_override($1, '{"monthly_msgs_quota": 10}')`, c.acme)
	c.query("INSERT INTO queengate.usage_months VALUES ($1, date_trunc('month', now() AT TIME ZONE 'UTC'), 'g', 10) RETURNING ''", c.acme)
	c.query(`SELECT queengate.issue_api_key($1, name, sha256(name::bytea), rpad(name, 8, '0'), '{read}', NULL, now() + hours * interval '1 hour')
		FROM (VALUES ('soon', 100), ('later', 200), ('pipeline', 1)) k (name, hours)`, c.acme)
	c.query(`INSERT INTO queengate.schedules (cluster_id, name, queue, partition, cron, timezone, payload, key_id, next_tick, due_at, last_result)
		SELECT $1, status, 'q', 'p', '* * * * *', 'UTC', '', 0, now(), now(), jsonb_build_object('status', status, 'error', 'why')
		FROM unnest('{pushed,skipped}'::text[]) status RETURNING ''`, c.acme)
	c.query(`INSERT INTO queengate.refusals SELECT gen_random_uuid(), $1, now() - interval '4 minutes', '{"message":"\u0000","limit":{"name":"msgs"}}'
		FROM generate_series(1, 2) RETURNING ''`, c.acme)
	c.query("UPDATE queengate.clusters SET status = 'suspended', status_reason = 'Invoice 7 is unpaid.' WHERE id = $1 RETURNING ''", c.acme)
	c.pass(4, w)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	card, err := w.Attention(ctx, c.book.Snapshot().ClusterByID(c.acme))
	c.must(err)
	var shown []string
	for _, item := range card.Items {
		text, _, _ := strings.Cut(item.Text, " on ")
		shown = append(shown, text)
	}
	const suspended = "The cluster is suspended, so its requests are refused (Invoice 7 is unpaid); for help, see https://help.example"
	const full, used, skipped, key = "Pushes are refused: the monthly quota is used up", "Monthly messages limit: 100% used",
		"The schedule skipped skipped its last tick", "The API key soon (soon0000) expires"
	wantRows(t, shown, suspended, full, "Message rate limit: 2 requests refused", skipped, used, key)
	findingsOnly.want("split_part(data->>'summary', ' on ', 1)", suspended, full, used, skipped, key) // the refusals did not go on
	all.want("type, data->>'kind', data->>'reason'", "cluster.status_changed Invoice 7 is unpaid.", "finding.opened failing_schedule")

	c.query("DELETE FROM queengate.webhook_deliveries RETURNING ''")
	c.query("UPDATE queengate.refusals SET at = now() RETURNING ''")
	c.query("SELECT queengate.revoke_api_key(cluster_id, id) FROM queengate.api_keys")
	c.pass(4, w)
	all.want(summaries, "finding.opened Message rate limit: 2 requests refused", "finding.resolved The API key soon (soon0000) was rotated or revoked")

	c.down = true
	if card, err = w.Attention(ctx, c.book.Snapshot().ClusterByID(c.acme)); err != nil || card.Complete || len(card.Items) != 5 {
		t.Errorf("without the cell, want an incomplete list; got %+v, %v", card, err)
	}
}
