package control

import (
	"context"
	"slices"
	"time"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/wire"
)

func notificationRoutes() []route {
	return []route{
		{method: "GET", console: "/findings", role: roleMember, summary: "List what needs attention in the cluster", handler: noBody(getFindings)},
		{
			method: "GET", console: "/notifications", role: roleMember, whileSuspended: true, withoutCluster: true,
			summary: "Get your email settings", handler: noBody(getEmailSettings),
		},
		{
			method: "PATCH", console: "/notifications", role: roleMember, whileSuspended: true, withoutCluster: true,
			summary: "Switch your emails on or off, or mute a finding", handler: withBody(patchEmailSettings),
		},
	}
}

// findingsTimeout lets a large cluster's statistics finish, although the request that asked first has given up by then.
const findingsTimeout = 2 * requestTimeout

func getFindings(c *call) (findings.Attention, error) {
	a, id := c.api, c.cluster
	if a.opts.Cache.Snapshot().ClusterByID(id) == nil {
		c.catchUp() // another gateway may just have created it
	}
	cluster := a.opts.Cache.Snapshot().ClusterByID(id)
	if cluster == nil {
		return findings.Attention{}, wire.Errorf(wire.DatabaseUnavailable, "this gateway has not loaded the cluster yet")
	}
	card, err := a.attention.get(c.ctx, id.String(), findingsTimeout, func(ctx context.Context) (findings.Attention, error) {
		return a.opts.Monitor.Attention(ctx, cluster)
	})
	if !c.caller.seesPayloads() {
		card = card.WithoutJobErrors()
	}
	return card, err
}

// emailSettings are the calling user's.
type emailSettings struct {
	Problems     bool `json:"problems" doc:"Whether you get the findings of the clusters in which you have a role."`
	Muted        bool `json:"muted" doc:"Whether the findings of this cluster are left out."`
	Billing      bool `json:"billing" doc:"Whether you get statements, changes of plans and prices, and the status and deletion of every cluster, muted or not."`
	ReadsBilling bool `json:"reads_billing" doc:"False if you may not read statements, so that billing stays off."`
	Available    bool `json:"available" doc:"False if the operator has set no mail server."`
	DailyLimit   int  `json:"daily_limit" doc:"The emails about one cluster's problems in 24 hours, after which only new problems are sent. Status and billing have a second limit of that size."`

	Waiting       int        `json:"waiting" etag:"-" doc:"Events that have not been sent to you yet."`
	Failing       bool       `json:"failing" etag:"-" doc:"Whether the last attempt to send them failed."`
	NextAttemptAt *time.Time `json:"next_attempt_at,omitzero" etag:"-" doc:"Set if they wait after a failure or at the daily limit."`

	Findings []mailedFinding `json:"findings" etag:"-" doc:"The findings of this cluster that you can mute, and those that you have muted."`
}

type mailedFinding struct {
	ID      string `json:"id" doc:"The finding_id of events. It is the same whenever the problem returns."`
	Kind    string `json:"kind"`
	Text    string `json:"text"`
	Present bool   `json:"present" doc:"Whether the last check saw the problem."`
	Muted   bool   `json:"muted"`
}

type emailSettingsPatch struct {
	Problems *bool `json:"problems,omitzero"`
	Muted    *bool `json:"muted,omitzero"`
	Billing  *bool `json:"billing,omitzero"`

	MuteFinding   *string `json:"mute_finding,omitzero" doc:"The id of one of findings. You get no email about it until you unmute it, unless a warning becomes critical. You can mute 100 in a cluster."`
	UnmuteFinding *string `json:"unmute_finding,omitzero" doc:"The id of a muted finding. Any other id changes nothing."`
}

// selectEmailSettings reads the settings of the user $1 in the cluster $2.
const selectEmailSettings = `WITH queued AS (
		SELECT count(*) AS events, bool_or(b.failures > 0) IS TRUE AS failing, min(CASE WHEN b.failures > 0 THEN b.due_at
			WHEN topic = 'account' AND b.sent >= queengate.daily_mail_limit() AND b.day_ends > now() THEN b.day_ends END) AS due_at
		FROM queengate.mail_queue q LEFT JOIN queengate.mailboxes b USING (email, topic)
		WHERE email = (SELECT email::text FROM queengate.users WHERE id = $1) AND (q.user_id = $1 OR topic = 'security' AND b.failures > 0)
	), omitted AS (
		SELECT coalesce(sum(omitted), 0) AS events, min(ends_at) AS due_at
		FROM queengate.mail_days JOIN queengate.problem_recipients USING (user_id, cluster_id) WHERE user_id = $1 AND omitted > 0 AND all_kinds
	), mailed AS (
		SELECT f.* FROM queengate.findings f JOIN queengate.problem_recipients USING (cluster_id) WHERE user_id = $1 AND cluster_id = $2 AND all_kinds
	), listed AS (
		SELECT id, coalesce(f.finding, m.finding) ->> 'kind' AS kind, coalesce(f.finding, m.finding) ->> 'text' AS text,
			(f.state <> 'ending') IS TRUE AS present, m.id IS NOT NULL AND queengate.mute_covers(m.finding, f.finding) AS muted
		FROM mailed f FULL JOIN (SELECT * FROM queengate.muted_findings WHERE user_id = $1 AND cluster_id = $2) m USING (id)
	)
	SELECT problems, $2 = ANY (muted_clusters) AS muted, billing, reads_billing, queengate.daily_mail_limit() AS daily_limit,
		q.events + o.events AS waiting, q.failing, least(q.due_at, o.due_at) AS next_attempt_at,
		ARRAY(SELECT to_json(l) FROM listed l ORDER BY l.kind, l.text, l.id) AS findings
	FROM queengate.mail_choices, queued q, omitted o WHERE user_id = $1`

func getEmailSettings(c *call) (emailSettings, error) {
	s, err := one[emailSettings](c, "user", selectEmailSettings, c.caller.user, c.cluster)
	s.Available = c.api.opts.Login.SendsMail()
	s.Findings = slices.DeleteFunc(s.Findings, func(f mailedFinding) bool { return findings.Kinds[f.Kind].Account })
	return s, err
}

func patchEmailSettings(c *call, in emailSettingsPatch) (emailSettings, error) {
	old, err := getEmailSettings(c)
	if err == nil && differs(in.Billing, false) && !old.ReadsBilling {
		err = fieldError(wire.Forbidden, "billing", "only owners and admins of all the tenant's clusters can get billing emails")
	}
	if err == nil && in.MuteFinding != nil && !slices.ContainsFunc(old.Findings, func(f mailedFinding) bool { return f.ID == *in.MuteFinding }) {
		err = fieldError(wire.NotFound, "mute_finding", "this cluster has no such finding that you can mute; use an id from the list findings")
	}
	e := edit{c, err}
	e.set(in.UnmuteFinding != nil, "unmute_finding", "SELECT queengate.unmute_finding($1, $2, $3)", c.caller.user, c.cluster, in.UnmuteFinding)
	e.set(in.MuteFinding != nil, "mute_finding", "SELECT queengate.mute_finding($1, $2, $3)", c.caller.user, c.cluster, in.MuteFinding)
	e.set(in.Problems != nil || in.Billing != nil || in.Muted != nil, "",
		"SELECT queengate.set_mail_settings($1, $2, $3, $4, $5)", c.caller.user, in.Problems, in.Billing, c.cluster, in.Muted)
	return edited(e, getEmailSettings)
}
