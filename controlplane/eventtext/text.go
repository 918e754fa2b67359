// Package eventtext turns events into sentences and links, for webhooks and email.
package eventtext

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// The events that the monitor raises by name.
const (
	FindingOpened   = "finding.opened"
	FindingResolved = "finding.resolved"
	LagAlert        = "alert.lag"
	DeadLetterAlert = "alert.dead_letters"
)

// Site has the addresses that texts link to. Both may be empty.
type Site struct {
	PublicURL  string // without a final slash
	SupportURL string
}

// Description is an event in words.
type Description struct {
	Sentence string
	Link     string // a URL, or only its path if the gateway has no public URL
}

// Data has those fields of all events that their descriptions use.
type Data struct {
	Tenant, Cluster, Summary, Path, State, Queue, Group string
	Quota, Status, Reason, Name, Month, Plan            string
	Currency, Total, Kind, Cause                        string
	Percent, Unfinished                                 int64
	Price                                               *wire.Price
	Final                                               bool
	Lines                                               []wire.StatementLine

	LagMessages   int64       `json:"lag_messages"`
	LagSeconds    int64       `json:"lag_seconds"`
	DeadLetters   int64       `json:"dead_letters"`
	PublicID      string      `json:"public_id"`
	ExpiresAt     time.Time   `json:"expires_at"`
	StatementID   string      `json:"statement_id"`
	WebhookID     string      `json:"webhook_id"`
	PreviousPlan  string      `json:"previous_plan"`
	PreviousPrice *wire.Price `json:"previous_price"`

	DeleteAt        time.Time `json:"delete_at"`
	PaymentRequired bool      `json:"payment_required"`

	RestrictedTenants []struct{ Tenant, Status string } `json:"restricted_tenants"`
}

// Describe words an event for the operator or for its tenant. It works from the stored data, so it also covers events that a gateway of
// another release has raised.
func (s Site) Describe(event string, data json.RawMessage, forOperator bool) Description {
	var e Data
	_ = json.Unmarshal(data, &e) // a field of another type stays empty
	sentence, page, operatorPage := s.words(event, &e)
	path := cmp.Or(e.Path, findings.Link(page, e.Cluster))
	if forOperator && operatorPage != "" {
		path = findings.Link(operatorPage, "")
	}
	d := Description{Sentence: sentence + ".", Link: s.PublicURL + path}
	about := cmp.Or(e.Cluster, e.Tenant)
	if e.Kind == findings.Closed {
		about = e.Tenant
	}
	if about != "" {
		d.Sentence = about + ": " + d.Sentence
	}
	return d
}

// words returns an event's sentence and page, and the operator's page if that is another.
func (s Site) words(event string, e *Data) (sentence, page, operatorPage string) {
	queue := findings.Name(e.Queue)
	clusterPage := findings.Page("admin/clusters/detail", "id", e.Cluster)
	switch event {
	case FindingOpened, FindingResolved:
		return e.Summary, "", ""
	case LagAlert:
		group := findings.Name(e.Group)
		if e.Group == wire.QueueModeGroup {
			group = "the default group"
		}
		if page = findings.Page("groups/detail", "group", e.Group, "queue", e.Queue); e.State != "firing" {
			return fmt.Sprintf("The backlog of %s on %s is no longer above its threshold", group, queue), page, ""
		}
		return fmt.Sprintf("The backlog of %s on %s has %s and is %s old", group, queue, findings.Plural(e.LagMessages, "job"), findings.Plural(e.LagSeconds, "second")), page, ""
	case DeadLetterAlert:
		if page = findings.Page("dead-letters", "queue", e.Queue); e.State != "firing" {
			return "The dead letters of " + queue + " are no longer above their threshold", page, ""
		}
		return queue + " has " + findings.Plural(e.DeadLetters, "dead letter"), page, ""
	case "messages.expired":
		return "An age limit has removed " + findings.Plural(e.Unfinished, "unfinished message"), "queues", ""
	case "quota.threshold_reached":
		d, _ := plans.Define(e.Quota)
		return fmt.Sprintf("%s limit: %d%% used", cmp.Or(d.Label, e.Quota), e.Percent), "limits", clusterPage
	case "cluster.status_changed":
		if sentence = causeSentences[e.Cause]; sentence != "" {
			if !e.DeleteAt.IsZero() {
				sentence += "; the cluster will be deleted on " + findings.FormatTime(e.DeleteAt)
			}
			return sentence, "organization", clusterPage
		}
		return s.StatusSentence(e.Status, e.Reason), StatusPage(e.Status), clusterPage
	case "cluster.plan_changed":
		return planSentence(e), "billing", clusterPage
	case "cluster.deleted":
		return "The cluster has been deleted", "", "admin/clusters"
	case "key.expiring":
		if e.Cluster == "" {
			return findings.KeyLabel("operator", e.Name, e.PublicID) + " expires on " + findings.FormatTime(e.ExpiresAt), "admin/keys", ""
		}
		return findings.KeyLabel("API", e.Name, e.PublicID) + " expires on " + findings.FormatTime(e.ExpiresAt), "keys", ""
	case "certificate.expiring":
		if page = "domains"; e.Cluster == "" {
			page = "admin/system"
		}
		return "The certificate for " + findings.Name(e.Name) + " expires on " + findings.FormatTime(e.ExpiresAt), page, ""
	case "statement.issued":
		if sentence = "The statement for " + e.Month + " is ready"; e.Total != "" {
			sentence += ", with a total of " + e.Total + " " + e.Currency
		}
		return sentence, findings.Page("billing/detail", "id", e.StatementID), findings.Page("admin/statements/detail", "id", e.StatementID)
	case "tenant.signed_up":
		if sentence = "The tenant has signed up for the plan " + e.Plan; e.PaymentRequired {
			sentence += ", but has no cluster until it has given its payment details"
		}
		for _, earlier := range e.RestrictedTenants {
			sentence += fmt.Sprintf(". Its owner also owned the tenant %s, which had the state %s", earlier.Tenant, earlier.Status)
		}
		return sentence, findings.Page("admin/tenants/detail", "id", e.Tenant), ""
	case "webhook.test":
		return "This is a test of your Queengate webhook", findings.Page("webhooks/detail", "id", e.WebhookID), findings.Page("admin/webhooks/detail", "id", e.WebhookID)
	}
	return "Queengate reports the event " + event, "", "admin"
}

var causeSentences = map[string]string{
	"cluster_deletion_scheduled": "An owner has scheduled a deletion",
	"cluster_deletion_undone":    "The deletion of the cluster has been undone",
	"tenant_deletion_scheduled":  findings.AccountClosed,
	"cluster_deletion_postponed": "The deletion of the cluster has been postponed, and an owner can still undo it",
	"tenant_deletion_postponed":  "The deletion of the account has been postponed, and an owner can still undo it",
	"tenant_deletion_undone":     findings.AccountReopened,
}

var statusNames = map[string]string{"push_blocked": "closed to pushes", "export_only": "open only for export", "deleting": "being deleted"}

// StatusName completes "The cluster is".
func StatusName(status string) string { return cmp.Or(statusNames[status], status) }

var statusSentences = map[string]string{
	"active":       "The cluster is active again",
	"push_blocked": "Pushes are refused, because the operator has blocked them",
	"export_only":  "Pushes are refused, because the cluster is open only for reading, consuming and deleting",
	"paused":       "The cluster is paused, so its requests must be retried later",
	"suspended":    "The cluster is suspended, so its requests are refused",
	"deleting":     "The cluster is being deleted",
}

// StatusSentence says what a cluster's status means for its users.
func (s Site) StatusSentence(status, reason string) string {
	sentence := cmp.Or(statusSentences[status], "The status of the cluster is "+status)
	if reason != "" {
		sentence += " (" + strings.TrimSuffix(reason, ".") + ")"
	}
	if status != plans.Active.String() && s.SupportURL != "" {
		sentence += "; for help, see " + s.SupportURL
	}
	return sentence
}

// StatusPage is the overview if the cluster's other pages are closed.
func StatusPage(status string) string {
	if plans.ParseStatus(status) >= plans.Suspended {
		return ""
	}
	return "limits"
}

// planSentence names prices only if the event has any.
func planSentence(e *Data) string {
	priced := e.Price != nil || e.PreviousPrice != nil
	switch {
	case e.PreviousPlan == "":
		return fmt.Sprintf("The cluster has started on the plan %s (%s)", e.Plan, formatPrice(e.Price))
	case e.PreviousPlan == e.Plan && priced:
		return fmt.Sprintf("The price of the plan %s has changed from %s to %s", e.Plan, formatPrice(e.PreviousPrice), formatPrice(e.Price))
	case e.PreviousPlan == e.Plan:
		return fmt.Sprintf("The price of the plan %s has changed", e.Plan)
	case priced:
		return fmt.Sprintf("The plan has changed from %s (%s) to %s (%s)", e.PreviousPlan, formatPrice(e.PreviousPrice), e.Plan, formatPrice(e.Price))
	}
	return fmt.Sprintf("The plan has changed from %s to %s", e.PreviousPlan, e.Plan)
}

func formatPrice(p *wire.Price) string {
	if p == nil {
		return "no charge"
	}
	text := cmp.Or(p.MonthlyFee, "0") + " " + p.Currency + " a month"
	add := func(amount, unit string, included int64, beyond string) {
		if amount != "" {
			if text += fmt.Sprintf(" plus %s %s per %s", amount, p.Currency, unit); included > 0 {
				text += " beyond " + beyond
			}
		}
	}
	add(p.PerMillionMessages, "million messages", p.IncludedMessages, findings.Plural(p.IncludedMessages, "message"))
	add(p.PerGiBMonth, "GiB and month", p.IncludedBytes, fmt.Sprintf("%.6g GiB", float64(p.IncludedBytes)/(1<<30)))
	return text
}
