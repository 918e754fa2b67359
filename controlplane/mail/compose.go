package mail

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/wire"
)

// paragraph is an event as it appears in an email.
type paragraph struct {
	event
	eventtext.Description
	fields struct {
		eventtext.Data
		Severity, Outcome string
		Digest, Operator  bool
	}
}

// compose writes plain text, in which nothing that a user has named can be markup.
func compose(site eventtext.Site, n *notification) mailer.Message {
	all := paragraphs(site, n.events)
	lead := slices.MaxFunc(all, func(a, b *paragraph) int { return a.urgency() - b.urgency() })
	message := mailer.Message{Key: n.key(), To: n.address, Subject: subject(lead, all)}

	var body strings.Builder
	for _, p := range all {
		body.WriteString(p.text(site) + "\n")
	}
	body.WriteString(limitNotices(n.topic, all))
	if !slices.ContainsFunc(all, func(p *paragraph) bool { return !p.fields.Operator }) {
		body.WriteString("-- \nSent by Queengate to all operators.\n")
	} else if slices.ContainsFunc(all, func(p *paragraph) bool { return !p.fields.Final }) {
		message.Unsubscribe = site.PublicURL + findings.Link("notifications", lead.fields.Cluster)
		body.WriteString("-- \nSent by Queengate. To choose your emails or switch them off, open\n" + message.Unsubscribe + "\n")
	} else {
		body.WriteString("-- \nSent by Queengate. Your account is closed, so you get only its last statements.\n")
	}
	message.Body = body.String() + supportLine(site)
	return message
}

func supportLine(site eventtext.Site) string {
	if site.SupportURL == "" {
		return ""
	}
	return "Support: " + site.SupportURL + "\n"
}

func paragraphs(site eventtext.Site, events []event) (all []*paragraph) {
	var closing string
	for _, e := range events {
		p := &paragraph{event: e, Description: site.Describe(e.Type, e.Data, false)}
		_ = json.Unmarshal(e.Data, &p.fields) // a field of another type stays empty
		if p.fields.Kind == findings.Closed { // each cluster of the account reports it
			if p.Sentence == closing {
				continue
			}
			closing = p.Sentence
		}
		all = append(all, p)
	}
	return all
}

func (p *paragraph) text(site eventtext.Site) (text string) {
	if p.Late {
		text = "On " + findings.FormatTime(p.At) + ":\n"
	}
	text += p.Sentence + "\n"
	if !p.fields.Final {
		text += p.Link + "\n"
		if guide := findings.Guide(p.fields.Kind); guide != "" && p.Type == eventtext.FindingOpened {
			text += "Guide: " + site.PublicURL + guide + "\n"
		}
	}
	return text + formatLines(p.fields.Lines, p.fields.Currency)
}

// limitNotices has a paragraph for each daily limit that the email reaches.
func limitNotices(topic string, all []*paragraph) (text string) {
	for _, p := range all {
		about := "your account"
		if topic == "problems" {
			about = "the cluster " + p.fields.Cluster
		}
		notice := fmt.Sprintf("You have reached the daily limit of emails about %s. New problems are still sent. Other news waits until %s.\n\n",
			about, findings.FormatTime(p.LimitedUntil))
		if !p.LimitedUntil.IsZero() && !strings.Contains(text, notice) {
			text += notice
		}
	}
	return text
}

// formatLines lists the items of a statement whose tenant is being closed.
func formatLines(lines []wire.StatementLine, currency string) string {
	var text strings.Builder
	for _, l := range lines {
		kind := l.Kind
		if kind == "messages" {
			kind = findings.Plural(l.Quantity, "message")
		}
		fmt.Fprintf(&text, "\n%s, plan %s, %s: %s %s\nFrom %s to %s\n", l.Cluster, l.Plan, kind, l.Amount, currency, findings.FormatTime(l.From), findings.FormatTime(l.To))
	}
	return text.String()
}
