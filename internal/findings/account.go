package findings

import (
	"fmt"
	"strings"
	"time"
)

// The rules in this file are about what only a gateway knows: a cluster's status, plan, schedules, keys and webhooks.

// Sentences that the event cluster.status_changed has too.
const (
	AccountClosed   = "The account has been closed"
	AccountReopened = "The account has been reopened"
)

// OfStatus returns the finding for a status other than active. name completes "The cluster is".
func OfStatus(status, name, sentence, page string) Finding {
	return Finding{
		ID: ID(Status, status), Kind: Status, Severity: Critical, Page: page, Status: status, blocks: true,
		Text: sentence, Ended: "The cluster is no longer " + name,
	}
}

// OfDeletions returns the findings for the scheduled deletions of a cluster and of its tenant. Each time may be nil.
func OfDeletions(cluster, tenant *time.Time) (all []Finding) {
	if cluster != nil {
		all = append(all, Finding{
			ID: ID(Deletion), Kind: Deletion, Severity: Critical, Page: "organization",
			Text:  "The cluster and its data will be deleted on " + FormatTime(*cluster) + ", unless an owner undoes that",
			Ended: "The cluster is no longer scheduled for deletion",
		})
	}
	if tenant != nil {
		all = append(all, Finding{
			ID: ID(Closed), Kind: Closed, Severity: Critical, Page: "organization",
			Text:  AccountClosed + ", so its clusters and their data will be deleted on " + FormatTime(*tenant) + ", unless an owner reopens it",
			Ended: AccountReopened,
		})
	}
	return all
}

// A limit is a finding from nearlyFull percent, and once reported it stays one down to stillFull.
const (
	nearlyFull = 80
	stillFull  = 75
)

// quotas are the limits that refuse all pushes once they are reached.
var quotas = map[string]struct {
	full, free    string
	resumePercent int64 // pushes resume at this usage
}{
	"storage": {"the storage quota is full, and they resume at 90% of it", "The storage quota no longer refuses pushes", 90},
	"month":   {"the monthly quota is used up", "The monthly quota no longer refuses pushes", 100},
}

// OfLimit compares the usage of a limit with its amount. advice is the sentence that the limit's refusals give. blocked says that the
// usage has reached the amount earlier, and that pushes have not resumed since.
func OfLimit(name, label, advice string, used, amount int64, enforced, blocked bool) (all []Finding) {
	var remedy string
	if amount > 0 && (name == "storage" || name == "partitions") { // finished work fills these, so the remedy is not obvious
		remedy = "; " + strings.ToLower(advice[:1]) + strings.TrimSuffix(advice[1:], ".")
	}
	page := Page("limits", "limit", name)
	quota, isQuota := quotas[name]
	aboveResume := float64(used)*100 > float64(amount)*float64(quota.resumePercent)
	if isQuota && enforced && (used >= amount || aboveResume) {
		all = append(all, Finding{
			ID: ID(Limit, name, "full"), Kind: Limit, Severity: Critical, Page: page, limit: name, blocks: true,
			Text: "Pushes are refused: " + quota.full + remedy, Ended: quota.free, Quota: amount, Fading: used < amount && !blocked,
		})
	}
	if amount > 0 && used*100 >= amount*stillFull {
		percent := used * 100 / amount
		all = append(all, Finding{
			ID: ID(Limit, name), Kind: Limit, Severity: Warning, Page: page, limit: name, Size: percent, Fading: percent < nearlyFull,
			Text: fmt.Sprintf("%s limit: %d%% used%s", label, percent, remedy), Ended: label + " limit: no longer nearly used up",
		})
	}
	return all
}

// OfRefusals returns the finding for the requests that a limit has refused in the last five minutes.
func OfRefusals(limit, label string, count int64, incomplete bool, last time.Time) Finding {
	requests := Plural(count, "request")
	if incomplete {
		requests = "at least " + requests
	}
	return Finding{
		ID: ID(Refusals, limit), Kind: Refusals, Severity: Critical, Page: Page("limits", "limit", limit), limit: limit,
		Size: count, LastSeen: last,
		Text: fmt.Sprintf("%s limit: %s refused", label, requests), Ended: label + " limit: no request refused for five minutes",
	}
}

// OfWarning returns the finding for a warning that requests have got. sender begins the sentence.
func OfWarning(sender, userAgent, route, warning string, last time.Time) Finding {
	return Finding{
		ID: ID(RequestWarning, sender, userAgent, route, warning), Kind: RequestWarning, Severity: Warning, Page: "keys", LastSeen: last,
		Text: fmt.Sprintf("%s with the User-Agent %q got a warning for %s on %s: %s", sender, userAgent, route, FormatTime(last), warning),
	}
}

// OfSchedule returns the finding for a schedule whose last tick was not pushed.
func OfSchedule(name string, skipped bool, cause string) Finding {
	subject := "The schedule " + Name(name)
	f := Finding{
		ID: ID(Schedule, name), Kind: Schedule, Severity: Warning, Page: "schedules", Schedule: name, Error: cause,
		Text: subject + " is retrying its last tick", Ended: subject + " is no longer failing",
	}
	if skipped {
		f.Severity, f.Text = Critical, subject+" skipped its last tick"
	}
	return f
}

// OfKey returns the finding for an API key that expires soon.
func OfKey(name, publicID string, expires time.Time) Finding {
	subject := KeyLabel("API", name, publicID)
	return Finding{
		ID: ID(ExpiringKey, publicID), Kind: ExpiringKey, Severity: Warning, Page: "keys", Expires: expires,
		Text: subject + " expires on " + FormatTime(expires), Ended: subject + " was rotated or revoked", Expired: subject + " has expired",
	}
}

// webhookLabel tells the webhooks of one host apart by the start of their ids. The path of a URL may be a secret.
func webhookLabel(id, host string) string {
	return fmt.Sprintf("The webhook %.8s to %s", id, Name(host))
}

// OfWebhook returns the finding for a webhook that its receiver has disabled.
func OfWebhook(id, host string) Finding {
	subject := webhookLabel(id, host)
	return Finding{
		ID: ID(Webhook, id), Kind: Webhook, Severity: Warning, Page: Page("webhooks/detail", "id", id),
		Text: subject + " was disabled, because it responded with 410 Gone", Ended: subject + " was enabled or deleted",
	}
}

// OfFailingWebhook returns the finding for an enabled webhook whose last attempt has failed. It has no error text, which may quote the URL.
func OfFailingWebhook(id, host string) Finding {
	subject := webhookLabel(id, host)
	return Finding{
		ID: ID(FailingWebhook, id), Kind: FailingWebhook, Severity: Warning, Page: Page("webhooks/detail", "id", id),
		Text: subject + " is failing, so its events are not delivered", Ended: subject + " works again, or was changed, disabled or deleted",
	}
}
