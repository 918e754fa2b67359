package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/internal/mailer"
	"github.com/queengate/queengate/internal/wait"
	"github.com/queengate/queengate/wire"
)

// DailyMails is how many emails of one topic an address gets in 24 hours. Further events wait, and are then sent together.
const DailyMails = 20

const (
	mailPollInterval = 2 * time.Second
	mailTimeout      = leaseTime / 2
	// maxMailRetry bounds the wait after the server has failed, so that email resumes soon after it is back.
	maxMailRetry = 15 * time.Minute
)

// mail is a row of claim_mail.
type mail struct {
	address, topic      string
	leasedUntil, dayEnd time.Time
	failures, sentToday int
	events              []mailEvent
}

type mailEvent struct {
	ID   int64
	Type string
	Data json.RawMessage
	At   time.Time
}

// SendsMail reports whether a mail server is set.
func (s *Service) SendsMail() bool { return s.opts.Mail.Addr != "" }

// runMail sends one email at a time, and holds no database connection meanwhile.
func (s *Service) runMail(ctx context.Context) {
	sending, abort := withStopGrace(ctx)
	defer abort()
	failing := false
	for range wait.Every(ctx, min(mailPollInterval, s.opts.CheckInterval)) {
		for ctx.Err() == nil {
			claimed, err := s.sendMail(sending)
			if err != nil && !failing && ctx.Err() == nil {
				s.opts.Log.Warn("cannot send notification email; will retry", "err", err)
			}
			if failing = err != nil || failing && !claimed; !claimed {
				break
			}
		}
	}
}

// sendMail sends what waits for one mailbox, if one is due.
func (s *Service) sendMail(ctx context.Context) (claimed bool, _ error) {
	var m mail
	err := s.each(ctx, "SELECT * FROM queengate.claim_mail($1)", []any{leaseTime},
		[]any{&m.address, &m.topic, &m.leasedUntil, &m.failures, &m.sentToday, &m.dayEnd, &m.events}, func() { claimed = true })
	if err != nil || !claimed {
		return false, err
	}
	sending, cancel := context.WithTimeout(ctx, mailTimeout)
	defer cancel()
	err = s.opts.Mail.Send(sending, s.opts.PublicURL, s.compose(&m))

	var sent []int64
	result, pause := "delivered", retryDelays[min(m.failures, len(retryDelays)-1)]
	switch {
	case errors.Is(err, mailer.ErrRecipient):
		result = "refused"
	case err != nil:
		result, pause = "failed", min(pause, maxMailRetry)
	default:
		for _, e := range m.events {
			sent = append(sent, e.ID)
		}
		if pause = 0; m.isLastToday() {
			pause = time.Until(m.dayEnd)
		}
	}
	s.mailAttempts.WithLabelValues(result).Inc()
	return true, errors.Join(err, s.exec(ctx, "SELECT queengate.record_mail($1, $2, $3, $4, $5)", m.address, m.topic, m.leasedUntil, sent, pause))
}

func (m *mail) isLastToday() bool { return m.sentToday+1 >= DailyMails }

// compose writes plain text, in which nothing that a user has named can be markup. The subject names only a slug.
func (s *Service) compose(m *mail) mailer.Message {
	var body strings.Builder
	var subject, cluster, closing string
	hasLogin, more := false, len(m.events)-1
	headline := max(0, slices.IndexFunc(m.events, func(e mailEvent) bool { return e.Type != resolvedEvent }))
	for i, event := range m.events {
		var e eventData
		_ = json.Unmarshal(event.Data, &e) // as in describe
		about := s.describe(event.Type, event.Data, false)
		if e.Kind == findings.Closed { // each cluster of the account reports it
			if about.sentence == closing {
				more--
				continue
			}
			closing = about.sentence
		}
		if i == headline {
			subject, cluster = about.subject, e.Cluster
		}
		if time.Since(event.At) > time.Minute {
			body.WriteString("On " + formatTime(event.At) + ":\n")
		}
		body.WriteString(about.sentence + "\n")
		if !e.Final {
			hasLogin = true
			body.WriteString(about.link + "\n")
			if guide := findings.Guide(e.Kind); guide != "" && event.Type == openedEvent {
				body.WriteString("Guide: " + s.opts.PublicURL + guide + "\n")
			}
		}
		body.WriteString(formatLines(e.Lines, e.Currency) + "\n")
	}
	if more > 0 {
		subject += ", and " + findings.Plural(int64(more), "more update")
	}
	if m.isLastToday() {
		fmt.Fprintf(&body, "This is the last of %d such emails in 24 hours. Further news will be collected and sent on %s.\n\n", DailyMails, formatTime(m.dayEnd))
	}
	message := mailer.Message{To: m.address, Subject: subject}
	if hasLogin {
		message.Unsubscribe = s.opts.PublicURL + findings.Link("notifications", cluster)
		body.WriteString("-- \nSent by Queengate. To choose your emails or switch them off, open\n" + message.Unsubscribe + "\n")
	} else {
		body.WriteString("-- \nSent by Queengate. Your account is closed, so you get only its last statements.\n")
	}
	if s.opts.SupportURL != "" {
		body.WriteString("Support: " + s.opts.SupportURL + "\n")
	}
	message.Body = body.String()
	return message
}

// formatLines lists the items of a statement whose tenant is being closed.
func formatLines(lines []wire.StatementLine, currency string) string {
	var text strings.Builder
	for _, l := range lines {
		kind := l.Kind
		if kind == "messages" {
			kind = findings.Plural(l.Quantity, "message")
		}
		fmt.Fprintf(&text, "\n%s, plan %s, %s: %s %s\nFrom %s to %s\n", l.Cluster, l.Plan, kind, l.Amount, currency, formatTime(l.From), formatTime(l.To))
	}
	return text.String()
}
