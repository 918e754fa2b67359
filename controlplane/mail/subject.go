package mail

import (
	"cmp"
	"strings"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/internal/findings"
)

// The most urgent event of an email decides its subject.
const (
	recovery = iota
	otherEnd // the finding was replaced, a user removed its cause, or its outcome is unknown
	digest
	news
	lostWork
	criticalNews
)

func (p *paragraph) urgency() int {
	switch e := &p.fields; {
	case e.Digest:
		return digest
	case p.Type == eventtext.FindingOpened && e.Severity == findings.Critical:
		return criticalNews
	case p.Type != eventtext.FindingResolved:
		return news
	case e.Outcome == findings.WorkExpired.Name, e.Outcome == findings.DeadLettered.Name:
		return lostWork
	case e.Outcome == findings.Recovered.Name, e.Outcome == "":
		return recovery
	}
	return otherEnd
}

// subject contains no name that a user has chosen, except for a slug.
func subject(lead *paragraph, all []*paragraph) string {
	text, covered := lead.subject(), 1
	if lead.fields.Digest {
		var open int64
		for _, p := range all {
			if p.fields.Digest && p.fields.Cluster == lead.fields.Cluster && p.fields.Kind != "" {
				open++
			}
		}
		text, covered = "Daily summary of "+lead.fields.Cluster+": "+findings.Plural(open, "open finding"), 1+int(open)
	}
	if more := len(all) - covered; more > 0 {
		text += ", and " + findings.Plural(int64(more), "more update")
	}
	return text
}

func (p *paragraph) subject() string {
	e := &p.fields
	about := cmp.Or(e.Cluster, e.Tenant, "The service")
	switch {
	case p.Type == "statement.issued":
		return "Your Queengate statement for " + e.Month
	case p.Type == "cluster.plan_changed":
		return "The plan or price of " + about + " has changed"
	case p.Type == eventtext.FindingResolved && findings.Kinds[e.Kind].Account:
		return strings.TrimSuffix(p.Sentence, ".")
	case p.urgency() == recovery:
		return "A problem of " + about + " has ended"
	case p.urgency() == otherEnd:
		return "Update on a problem of " + about
	case e.Kind == findings.Status:
		return about + " is " + eventtext.StatusName(e.Status)
	case e.Kind == findings.Deletion:
		return about + " is scheduled for deletion"
	case e.Kind == findings.Closed:
		return e.Tenant + ": " + findings.AccountClosed
	}
	return about + " needs attention"
}
