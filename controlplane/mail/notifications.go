package mail

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/queengate/queengate/controlplane/mailer"
)

const (
	firstRetry = 5 * time.Second
	// maxRefusedRetry bounds the wait of an address that the server refuses permanently.
	maxRefusedRetry = 8 * time.Hour
)

// notification is a leased mailbox with the events that wait for it.
type notification struct {
	sender         *Sender
	address, topic string
	leasedUntil    time.Time
	failures       int
	events         []event
}

type event struct {
	ID   int64
	Type string
	Data json.RawMessage
	At   time.Time
	Late bool // it has waited for more than a minute
	// LimitedUntil is set if this email reaches or exceeds the event's daily limit.
	LimitedUntil time.Time `json:"limited_until"`
}

func (s *Sender) claimNotification(ctx context.Context, r request) (_ email, at slot, _ error) {
	n := &notification{sender: s}
	err := s.db.Scan(ctx, "SELECT class, tenant, (box).email, (box).topic, (box).due_at, (box).failures, events FROM queengate.claim_next_notification($1, true, $2, $3, $4)",
		[]any{leaseTime, r.classes, r.busy, r.recent}, &at.class, &at.tenant, &n.address, &n.topic, &n.leasedUntil, &n.failures, &n.events)
	if err != nil {
		return nil, at, err
	}
	at.urgent = n.failures < urgentAttempts && slices.ContainsFunc(n.events, event.isAlert)
	return n, at, nil
}

// isAlert must agree with claim_next_notification.
func (e event) isAlert() bool {
	return e.Type != "statement.issued" && e.Type != "cluster.plan_changed"
}

func (n *notification) message() mailer.Message {
	if n.topic == securityTopic {
		return composeSecurity(n.sender.opts.Site, n)
	}
	return compose(n.sender.opts.Site, n)
}

// key identifies the email. It includes a time, because a restored database uses ids again.
func (n *notification) key() string {
	return fmt.Sprint(n.address, n.eventIDs(), n.events[len(n.events)-1].At.UnixMicro())
}

func (n *notification) renew(ctx context.Context) error {
	return n.sender.db.Scan(ctx, "SELECT t FROM queengate.renew_mail($1, $2, $3, $4) t WHERE t IS NOT NULL", []any{n.address, n.topic, n.leasedUntil, leaseTime}, &n.leasedUntil)
}

func (n *notification) record(ctx context.Context, failure error) error {
	var sent []int64
	var retryIn time.Duration
	switch {
	case failure == nil:
		sent = n.eventIDs()
	case errors.Is(failure, mailer.ErrRecipient):
		retryIn = backoff(time.Minute, n.failures, maxRefusedRetry)
	default:
		retryIn = backoff(firstRetry, n.failures, maxRetry)
	}
	return n.sender.db.Exec(ctx, "SELECT queengate.record_mail($1, $2, $3, $4, $5)", n.address, n.topic, n.leasedUntil, sent, retryIn)
}

func (n *notification) eventIDs() (ids []int64) {
	for _, e := range n.events {
		ids = append(ids, e.ID)
	}
	return ids
}
