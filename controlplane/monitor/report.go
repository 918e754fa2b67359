package monitor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
)

// Bounds on a cluster's findings of one kind.
const (
	// From maxPresent pending and open ones, further ones wait until those end.
	maxPresent = 20
	// maxTracked includes those that are held open or remembered. When there is room for fewer than maxPresent, the kind is crowded,
	// and they make room.
	maxTracked = 100
)

// loadFindings leaves alone the kinds that only a later release knows.
func (m *Monitor) loadFindings(ctx context.Context, all targets) error {
	var cluster uuid.UUID
	var id string
	var age time.Duration
	var row tracked
	return m.db.Each(ctx, `SELECT cluster_id, id, coalesce(f.source, h.source), coalesce(state, ''), coalesce(now() - since, '0'),
			coalesce(finding, '{}'), coalesce(version, 0), coalesce(history, jsonb_build_object('kind', finding -> 'kind', 'began', since))
		FROM queengate.findings f FULL JOIN queengate.finding_history h USING (cluster_id, id)`,
		nil, []any{&cluster, &id, &row.source, &row.state, &age, &row.finding, &row.version, &row.history}, func() {
			row.finding.ID, row.since = id, m.now().Add(-age)
			if _, known := findings.Kinds[row.Kind]; known && all[cluster] != nil {
				all[cluster].tracked[id] = new(row)
			}
			row = tracked{}
		})
}

// reporter applies one reading to the findings of a cluster.
type reporter struct {
	*Monitor
	cluster        *target
	queues         *findings.Queues // nil if they were not read
	at             clock
	present, total map[string]int // by kind
	closing        bool           // the deletion of the cluster or its tenant is scheduled
}

// expected reports whether a finding is an ordinary result of shutting a cluster down, such as a skipped schedule or a stopped worker.
// It is not opened or mailed unless the deletion is undone. Messages that expire before their export are still reported.
func (r *reporter) expected(t *tracked) bool { return r.closing && !t.kind().Account && !t.kind().Past }

// report brings the findings of the sources that were read up to date. It runs no statement if nothing has changed.
func (m *Monitor) report(ctx context.Context, c *target, found observed, queues *findings.Queues) error {
	if !c.wants.findings {
		return nil
	}
	r := reporter{m, c, queues, m.clock(), map[string]int{}, map[string]int{}, false}
	for _, t := range c.tracked {
		if r.total[t.Kind]++; t.state == pending || t.state == open {
			r.present[t.Kind]++
			r.closing = r.closing || t.Kind == findings.Deletion || t.Kind == findings.Closed
		}
	}
	missing := maps.Clone(c.tracked)
	for _, source := range sources {
		for _, f := range found[source] {
			if findings.Kinds[f.Kind].ListedOnly {
				continue
			}
			old := cmp.Or(c.tracked[f.ID], &tracked{source: source, history: history{Kind: f.Kind}})
			if f.Fading && old.state != open && (old.state != ending || r.at.passed(confirmation+1, old.since)) {
				continue
			}
			if f.Fading && f.Quota != old.Quota {
				continue
			}
			if r.expected(old) && (old.state == absent || old.state == pending) {
				continue
			}
			delete(missing, f.ID)
			if err := r.reportSeen(ctx, old, f); err != nil {
				return err
			}
		}
	}
	for _, old := range missing {
		if _, read := found[old.source]; read {
			if err := r.reportMissing(ctx, old); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *reporter) reportSeen(ctx context.Context, old *tracked, f findings.Finding) error {
	if old.state == absent {
		if r.present[f.Kind] >= maxPresent || r.total[f.Kind] >= maxTracked && old.version == 0 {
			return nil
		}
		r.present[f.Kind]++
		r.total[f.Kind]++
	}
	var deadLetters *int64
	if old.kind().Backlog {
		if q := r.queues.Queue(f.Queue); q != nil {
			deadLetters = new(q.Messages.DeadLetter)
		}
	}
	next := *old
	next.Quota = f.Quota
	return r.save(ctx, old, &next, next.seen(f, deadLetters, r.at))
}

func (r *reporter) reportMissing(ctx context.Context, old *tracked) error {
	next, crowded := *old, r.total[old.Kind] > maxTracked-maxPresent
	if !old.resolves(r.at, crowded) {
		return r.save(ctx, old, &next, next.missed(r.at, crowded))
	}
	outcome, err := r.outcomeOf(ctx, old)
	if err != nil {
		return fmt.Errorf("determine how a finding of cluster %s has ended: %w", r.cluster.Slug, err)
	}
	return r.save(ctx, old, &next, next.resolve(outcome))
}

// save stores a change and queues its event, unless another gateway has been faster.
func (r *reporter) save(ctx context.Context, old, next *tracked, n news) error {
	if next.state == old.state && next.history == old.history {
		return nil
	}
	var finding, history any
	if next.state == pending || next.state == open {
		finding = next.finding
	}
	if next.state != absent || !next.Ended.IsZero() {
		history = next.history
	}
	kind := old.kind()
	event, unless, topic := eventtext.FindingOpened, kind.CoveredBy, ""
	if next.state == absent {
		event = eventtext.FindingResolved
	} else if next.finding.Severity == findings.Warning {
		unless = cmp.Or(unless, kind.WarnedBy)
	}
	if n.mail && r.opts.SendsMail && !r.expected(old) {
		topic = kind.Topic()
	}
	err := r.db.Exec(ctx, `SELECT CASE WHEN queengate.save_finding($1, $2, $3, $4, $5, $6, $7, $8)
			THEN (SELECT queengate.report_finding($1, $9, $10, $11, $12, nullif($13, ''), nullif($14, '')) WHERE $11 OR $14 <> '') END`,
		r.cluster.ID, next.finding.ID, old.source, old.state, next.state, finding, old.version, history,
		event, r.eventData(next, n), n.webhooks, n.webhooks && !kind.TenantOnly, unless, topic)
	if err != nil {
		return fmt.Errorf("save a finding of cluster %s: %w", r.cluster.Slug, err)
	}
	return nil
}

var repeatClauses = map[string]string{
	grown:   "; this has grown at least tenfold",
	lasting: "; this has happened before, but has not cleared up this time",
}

func (r *reporter) eventData(t *tracked, n news) map[string]string {
	c, f := r.cluster, &t.finding
	summary := n.outcome.Sentence(f)
	if t.state != absent {
		summary = f.Text + repeatClauses[n.repeat]
	} else if f.Kind == findings.Status && c.Status == plans.Active {
		summary = r.opts.Site.StatusSentence(plans.Active.String(), "")
	}
	data := map[string]string{
		"tenant": c.Tenant, "tenant_id": c.TenantID.String(), "cluster": c.Slug, "cluster_id": c.ID.String(),
		"finding_id": f.ID, "kind": f.Kind, "severity": f.Severity, "summary": summary, "path": findings.Link(f.Page, c.Slug),
		"queue": f.Queue, "group": f.Group, "status": f.Status, "repeat": n.repeat, "outcome": n.outcome.Name,
	}
	maps.DeleteFunc(data, func(_, value string) bool { return value == "" })
	return data
}
