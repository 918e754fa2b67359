package mail

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/findings"
)

// securityTopic has the changes to a person's login and rights. 86_mail_security.sql words them.
const securityTopic = "security"

type securityEvent struct {
	Notice, Actor string
	Repeated      bool
}

func composeSecurity(site eventtext.Site, n *notification) mailer.Message {
	var subject string
	var body strings.Builder
	for _, e := range n.events {
		var change securityEvent
		_ = json.Unmarshal(e.Data, &change) // a field of another type stays empty
		// The latest change leads, but recovery codes mostly accompany another one.
		if subject == "" || !strings.HasPrefix(e.Type, "recovery_code") {
			subject, _, _ = strings.Cut(change.Notice, ". ")
		}
		when := findings.FormatTime(e.At)
		if change.Repeated {
			when = "more than once, last on " + when
		}
		fmt.Fprintf(&body, "%s.\nWhen: %s\nBy: %s\n\n", change.Notice, when, change.Actor)
	}
	if others := len(n.events) - 1; others > 0 {
		subject += fmt.Sprintf(" (and %d more)", others)
	}
	body.WriteString("If you did not expect this, contact an owner of your organization or the operator of the service.\n")
	body.WriteString("If someone else may have used your login, reset your password:\n" + site.PublicURL + findings.Link("forgot", "") + "\n\n")
	if until := n.events[0].LimitedUntil; !until.IsZero() {
		fmt.Fprintf(&body, "There have been many changes today. Until %s, further ones are collected in one email an hour.\n\n", findings.FormatTime(until))
	}
	body.WriteString("-- \nSent by Queengate. Security emails cannot be switched off.\n" + supportLine(site))
	return mailer.Message{Key: n.key(), To: n.address, Subject: "Security notice: " + subject, Body: body.String()}
}
