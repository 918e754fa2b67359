package login

import (
	"context"
	"fmt"

	"github.com/queengate/queengate/internal/mailer"
	"github.com/queengate/queengate/wire"
)

// SMTP configures the mail server. Without Addr no email is sent.
type SMTP struct {
	Addr     string // host:port
	From     string
	Username string
	Password string `json:"-"`
	TLS      string // "starttls" (the default), "implicit" or "off"
	CA       string // PEM certificates to trust instead of the system's
}

func (c SMTP) validate() error { return mailer.Server(c).Validate() }

// SendsMail reports whether links are mailed.
func (s *Service) SendsMail() bool { return s.opts.SMTP.Addr != "" }

func (s *Service) sendMail(ctx context.Context, to, subject, body string) error {
	return mailer.Server(s.opts.SMTP).Send(ctx, s.opts.PublicURL, mailer.Message{To: to, Subject: subject, Body: body})
}

// mailLink reports whether the mail server accepted the link, and logs why not. A tenant can choose part of its slug, so
// the subject never has it.
func (s *Service) mailLink(ctx context.Context, token Token, info wire.LinkInfo) bool {
	subject, intro := "Set your Queengate password", "Open this link to set your Queengate password:"
	if info.Kind == kindInvite {
		subject = "You are invited to a cluster on Queengate"
		intro = fmt.Sprintf("Open this link to join the cluster %q as %s:", info.ClusterSlug, info.Role)
	}
	body := fmt.Sprintf("%s\n\n%s\n\nThe link works once, until %s.\nIf you did not expect this email, ignore it.\n",
		intro, s.opts.PublicURL+token.path(info.Kind), info.ExpiresAt.UTC().Format("2 January 2006 15:04 MST"))
	if err := s.sendMail(ctx, info.Email, subject, body); err != nil {
		s.opts.Log.Warn("cannot send email", "kind", info.Kind, "err", err)
		return false
	}
	if err := s.db.exec(ctx, `SELECT queengate.mark_link_mailed($1)`, token.Hash()); err != nil {
		s.opts.Log.Warn("cannot record that a link was mailed; it counts as seen by its issuer", "err", err)
	}
	return true
}
