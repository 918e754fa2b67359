package login

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/controlplane/mail"
	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/wire"
)

// maxMailWait leaves a request of the control API time to respond.
const maxMailWait = 10 * time.Second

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

func newMailSender(opts Options) (*mail.Sender, error) {
	keys, err := keyring.New(keyring.MailLinks, opts.StorageKeys...)
	if err != nil {
		return nil, fmt.Errorf("derive the keys of queued links: %w", err)
	}
	return mail.New(mail.Options{
		Log: opts.Log, Pool: opts.Pool, Metrics: opts.Metrics, Server: mailer.Server(opts.SMTP), Keys: keys,
		Site: eventtext.Site{PublicURL: opts.PublicURL, SupportURL: opts.SupportURL},
	}), nil
}

// linkMail writes the email for a link. A tenant can choose part of its slug, so the subject never has it. The tenant's name is
// free text, so the email has only the slug.
func (s *Service) linkMail(token Token, info wire.LinkInfo) mail.Link {
	page, subject, intro := kindReset, "Set your Queengate password", "Open this link to set your Queengate password:"
	switch info.Kind {
	case kindInvite:
		page, subject = kindInvite, "You are invited to a cluster on Queengate"
		intro = fmt.Sprintf("You are invited to the organization %q by %s.\nOpen this link to join the cluster %q as %s:",
			info.TenantSlug, cmp.Or(info.IssuedBy, "its single sign-on"), info.ClusterSlug, info.Role)
	case kindReset:
		if info.TenantSlug != "" {
			intro = fmt.Sprintf("This link for your login in the organization %q was created by %s.\n%s", info.TenantSlug, info.IssuedBy, intro)
		}
	case kindForgot:
		if info.TenantSSO {
			subject = "Link your Queengate login to single sign-on"
			intro = "Someone has logged in at your organization's identity provider with this address. If that was you, open this link to connect the two:"
		}
	case kindSignUp:
		page, subject, intro = kindSignUp, "Confirm your email address for Queengate", "Open this link to create your Queengate account:"
	}
	body := fmt.Sprintf("%s\n\n%s\n\nThe link works once, until %s.\nIf you did not expect this email, ignore it.\n",
		intro, s.opts.PublicURL+token.path(page), info.ExpiresAt.UTC().Format("2 January 2006 15:04 MST"))
	return mail.Link{TokenHash: token.Hash(), Kind: info.Kind, To: info.Email, Subject: subject, Body: body}
}

// queueLink queues a link that anyone may have asked for.
func (s *Service) queueLink(ctx context.Context, token Token, info wire.LinkInfo) error {
	return s.db.do(ctx, func(ctx context.Context) error { return s.mail.Queue(ctx, s.linkMail(token, info)) })
}

// mailLink reports whether the mail server accepted a link while its issuer waited. Otherwise the issuer gets to see the link, so it
// never counts as mailed, even if a later attempt succeeds.
func (s *Service) mailLink(ctx context.Context, token Token, info wire.LinkInfo) bool {
	waiting, cancel := context.WithTimeout(ctx, maxMailWait)
	defer cancel()
	if !s.mail.SendNow(waiting, s.linkMail(token, info)) {
		return false
	}
	if err := s.db.exec(ctx, `SELECT queengate.mark_link_mailed($1)`, token.Hash()); err != nil {
		s.opts.Log.Warn("cannot record that a link was mailed; it counts as seen by its issuer", "err", err)
	}
	return true
}
