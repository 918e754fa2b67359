//go:build system

package monitor

import (
	"strings"
	"testing"
)

func TestLastingProblemIsReportedOnceAndAgainWhenItEnds(t *testing.T) {
	c := newWorld(t)
	own, rival, other := c.hook(c.acme), c.hook(c.rival), c.listen(c.acme, "{key.expiring}")
	gateways := []*Monitor{c.gateway(), c.gateway(), c.gateway()}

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
	c.pass(5, c.gateway())
	own.want(summaries, opened)

	c.groups = ""
	c.pass(6, gateways...)
	own.want(summaries, opened, "finding.resolved Jobs in q are no longer failing for g")
	if ids := c.query("SELECT DISTINCT data->>'finding_id' FROM queengate.webhook_deliveries " +
		"WHERE data::text NOT LIKE '%4111%'"); len(ids) != 1 {
		t.Errorf("want one finding id and no error text in the events, got %q", ids)
	}
	rival.want("type")
	other.want("type")
}

func TestFindingsOutlastAnOutageAndAMove(t *testing.T) {
	c := newWorld(t)
	h, w := c.listen(c.acme, "{finding.opened,finding.resolved}"), c.gateway()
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
	c := newWorld(t)
	h, w := c.hook(c.acme), c.gateway()
	c.quiet, c.queues = true, `{"name":"q","messages":{"deadLetter":1}}`
	c.pass(20, w)
	h.want(summaries, "finding.opened 1 dead letter to review in q")
	if c.reads["acme"] != 5 || c.reads["rival"] != 1 {
		t.Errorf("want four readings to report the dead letter, one for expiries since, and one of the idle cluster; got %v", c.reads)
	}

	// A new group fails on old messages, which changes no storage. Their backlog is then read at growing intervals.
	c.groups, c.queues = failingGroup, `{"name":"q","messages":{"deadLetter":1,"pending":2}}`
	c.query(`INSERT INTO queengate.usage VALUES ($1, 'minute', now() AT TIME ZONE 'UTC' - interval '1 minute', $1, 'pop', 0, 1, 0, 0, 0, `+
		`2, 0, 0, 0, 0) RETURNING ''`, c.acme)
	c.pass(1, w)
	c.query("DELETE FROM queengate.usage RETURNING ''")
	c.pass(40, w)
	h.want("data->>'kind'", "dead_letters", "failing_jobs")
	if n := c.reads["acme"] - 5; n < 6 || n > 12 {
		t.Errorf("a backlog was read %d times in ten minutes", n)
	}
}

func TestReadingsAndFindingsAreBounded(t *testing.T) {
	c := newWorld(t)
	c.query("SELECT queengate.create_cluster((queengate.cluster($1)).tenant_id, 'c' || n, 'free', 'eu') FROM generate_series(1, 130) n",
		c.rival)
	operator, w := c.hook(nil), c.gateway()
	for i := range maxPresent + 5 {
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
