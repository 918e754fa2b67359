package findings

import (
	"cmp"
	"net/url"
	"slices"
	"time"
)

// Expiry counts the messages of a queue that an age limit has removed before they were finished.
type Expiry struct {
	Queue    string `json:"queueName"`
	Messages int64  `json:"unfinishedMsgs"`
}

// ReadExpiries returns the queues that have lost messages in a period, the worst first. A zero to means now, and a zero from a day before it.
func ReadExpiries(read Reader, from, to time.Time) ([]Expiry, error) {
	query := url.Values{"groupBy": {"queue"}}
	for name, t := range map[string]time.Time{"from": from, "to": to} {
		if !t.IsZero() {
			query.Set(name, t.UTC().Format(time.RFC3339))
		}
	}
	var history struct{ Rows []Expiry }
	if err := read("/api/v1/analytics/retention?"+query.Encode(), &history); err != nil {
		return nil, err
	}
	slices.SortStableFunc(history.Rows, func(a, b Expiry) int { return cmp.Compare(b.Messages, a.Messages) })
	return slices.DeleteFunc(history.Rows, func(e Expiry) bool { return e.Messages == 0 }), nil
}

// OfExpiries finds those of the queues that have lost messages in the last day. That takes one request, unless there are no groups.
// A queue without a group is left out: readers by offset finish nothing, so all its messages expire unfinished.
func OfExpiries(read Reader, queues *Queues) (all []Finding, _ error) {
	if len(queues.Groups) == 0 {
		return nil, nil
	}
	expiries, err := ReadExpiries(read, time.Time{}, time.Time{})
	for _, e := range expiries {
		if slices.ContainsFunc(queues.Groups, func(g Group) bool { return g.Queue == e.Queue }) {
			all = append(all, Finding{
				ID: ID(Expired, e.Queue), Kind: Expired, Severity: Critical, Queue: e.Queue, Size: e.Messages, Page: Page("queues/detail", "queue", e.Queue),
				Text:  Plural(e.Messages, "unfinished message") + " expired in " + Name(e.Queue) + " in the last day",
				Ended: "The messages that expired in " + Name(e.Queue) + " are no longer reported, and remain lost",
			})
		}
	}
	return all, err
}
