package findings

// Names of the kinds of finding.
const (
	FailingJobs = "failing_jobs"
	Stopped     = "stopped_group"
	Paused      = "paused_group"
	Lagging     = "lagging_group"
	Unread      = "unread_queue"
	DeadLetters = "dead_letters"
	Expired     = "expired_messages"
	Schedule    = "failing_schedule"
	Limit       = "limit"
	Refusals    = "refusals"
	ExpiringKey = "expiring_key"
	Webhook     = "disabled_webhook"
	Status      = "status"
	Deletion    = "deletion"
	Closed      = "closed_account"
	Maintenance = "maintenance"

	FailingWebhook = "failing_webhook"
	RequestWarning = "request_warning"
)

// Kind says how the findings of one kind are shown and reported.
type Kind struct {
	// guide is the page of the manual that helps, or "" if only the operator can.
	guide string
	// "Needs attention" shows three findings of a kind, and counts the rest with the noun rest and a link to restPage. A kind
	// without that noun has only one finding.
	rest, restPage string

	// Account selects the mail topic "account" instead of "problems". Such findings are never held open.
	Account bool
	// ListedOnly keeps the finding from all email and webhooks.
	ListedOnly bool
	// TenantOnly keeps the finding from the operator's webhooks.
	TenantOnly bool
	// A webhook that receives the event CoveredBy gets no events about the finding. One that receives WarnedBy does not get the
	// opening of a warning.
	CoveredBy, WarnedBy string

	// Backlog marks findings about unfinished messages. They also end if those are lost, and healthy workers can cause them briefly.
	Backlog bool
	// Erratic marks findings whose harmless occurrences overlap at random, so that some last several times as long as most.
	Erratic bool
	// Tally marks a size that counts losses. Its growth is measured from its lowest value since the last report.
	Tally bool
	// Past marks a record of something that has happened. It needs no confirmation, and its end is not mailed.
	Past bool
	// EndedBy has the audit actions that can end the finding without a recovery, and the outcome of each.
	EndedBy map[string]Outcome
}

// Kinds has a row for every kind, by name.
var Kinds = map[string]Kind{
	FailingJobs: {guide: "/docs/guides/failing-jobs", rest: "failing group", restPage: "groups", Backlog: true, Erratic: true, EndedBy: backlogRemovals},
	Stopped:     {guide: "/docs/guides/incidents", rest: "stopped group", restPage: "groups", Backlog: true, EndedBy: backlogRemovals},
	Lagging:     {guide: "/docs/guides/incidents", rest: "slow group", restPage: "groups", Backlog: true, EndedBy: backlogRemovals},
	Unread:      {guide: "/docs/guides/consume", rest: "unread queue", restPage: "queues", Backlog: true, EndedBy: backlogRemovals},
	Paused:      {guide: "/docs/guides/workers", rest: "paused group", restPage: "groups"},
	Expired:     {guide: "/docs/guides/retention", rest: "affected queue", restPage: "queues", Tally: true, Past: true, CoveredBy: "messages.expired"},
	Schedule:    {guide: "/docs/guides/schedules", rest: "failing schedule", restPage: "schedules", EndedBy: scheduleRemovals},
	Limit:       {guide: "/docs/guides/handle-limits", rest: "nearly full limit", restPage: "limits", WarnedBy: "quota.threshold_reached"},
	Refusals:    {guide: "/docs/guides/handle-limits#find-out-why-a-request-was-refused", rest: "exceeded limit", restPage: "limits"},
	ExpiringKey: {guide: "/docs/guides/authentication", rest: "expiring key", restPage: "keys", WarnedBy: "key.expiring"},
	Webhook:     {guide: "/docs/guides/webhooks", rest: "disabled webhook", restPage: "webhooks"},
	Status:      {Account: true, CoveredBy: "cluster.status_changed"},
	Deletion:    {guide: "/docs/guides/organization", Account: true, CoveredBy: "cluster.status_changed"},
	Closed:      {guide: "/docs/guides/organization", Account: true, CoveredBy: "cluster.status_changed"},
	Maintenance: {rest: "paused operation", restPage: "queues", TenantOnly: true},

	FailingWebhook: {guide: "/docs/guides/webhooks#retries-and-the-delivery-log", rest: "failing webhook", restPage: "webhooks"},
	// Nothing has failed yet, and the text has words that any holder of a token can choose.
	RequestWarning: {guide: "/docs/reference/warnings", rest: "request warning", restPage: "keys", ListedOnly: true},
	DeadLetters: {
		guide: "/docs/guides/failing-jobs#recover-dead-letters", rest: "affected queue", restPage: "dead-letters",
		Tally: true, EndedBy: deadLetterRemovals,
	},
}

// Topic returns the kind's mail topic.
func (k Kind) Topic() string {
	if k.Account {
		return "account"
	}
	return "problems"
}

// Guide returns the path of the guide to a kind of finding on a gateway, or "" if it has none.
func Guide(kind string) string { return Kinds[kind].guide }
