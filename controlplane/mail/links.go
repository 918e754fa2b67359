package mail

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/controlplane/mailer"
)

// quickLinkRetries covers about an hour. An invitation lasts for days, and is retried less often after that.
const quickLinkRetries = 120

// Link is the email for a stored sign-up link, reset link or invitation. It is retried for as long as its token works.
type Link struct {
	TokenHash         []byte
	Kind              string // signup or forgot for Queue, invite or reset for SendNow; an address has a limit for each
	To, Subject, Body string
}

// name binds the encrypted text to its token and address, so that a changed row cannot redirect it.
func (l Link) name() string { return fmt.Sprintf("%x/%s", l.TokenHash, l.To) }

func (s *Sender) encrypt(l Link) []byte {
	return s.opts.Keys.Encrypt(l.name(), []byte(l.Subject+"\n"+l.Body))
}

// Queue stores a link that its recipient has asked for. It does not wait for the mail server.
func (s *Sender) Queue(ctx context.Context, l Link) error {
	defer s.wake()
	return s.db.Exec(ctx, "SELECT queengate.queue_link_mail($1, $2, $3, $4)", l.TokenHash, l.To, l.Kind, s.encrypt(l))
}

// SendNow stores a link whose issuer waits, and reports whether the server has accepted it before ctx ends. The attempt outlasts ctx.
// It skips the queue and any pause: issuers are shown an unsent link, and must not get that by causing a backlog.
func (s *Sender) SendNow(ctx context.Context, l Link) bool {
	leased := &leasedLink{sender: s, Link: l}
	err := s.db.Scan(ctx, "SELECT queengate.begin_link_mail($1, $2, $3, $4, $5)", []any{l.TokenHash, l.To, l.Kind, s.encrypt(l), leaseTime}, &leased.until)
	if err != nil {
		s.failures.warn("cannot queue a link; it is shown to its issuer instead", err)
		return false
	}
	select {
	case err := <-s.start(leased, slot{urgent: true}):
		return err == nil
	case <-ctx.Done():
		s.failures.warn("the mail server has not confirmed a link yet; it is also shown to its issuer", ctx.Err())
		return false
	}
}

type leasedLink struct {
	Link
	sender   *Sender
	until    time.Time
	failures int
}

func (s *Sender) claimLink(ctx context.Context, r request) (_ email, at slot, _ error) {
	l := &leasedLink{sender: s}
	var encrypted []byte
	err := s.db.Scan(ctx, `SELECT class, tenant, (link).token_hash, (link).email, (link).message, (link).due_at, (link).failures
		FROM queengate.claim_next_link($1, $2, $3, $4)`,
		[]any{leaseTime, r.classes, r.busy, r.recent}, &at.class, &at.tenant, &l.TokenHash, &l.To, &encrypted, &l.until, &l.failures)
	if err != nil {
		return nil, at, err
	}
	text, _, err := s.opts.Keys.Decrypt(l.name(), encrypted)
	if err != nil { // leave it to a gateway that has the key
		s.report(errors.New("cannot decrypt a queued link; give all gateways the same acme.storage_keys"))
		s.record(ctx, l, err)
		return nil, at, pgx.ErrNoRows
	}
	l.Subject, l.Body, _ = strings.Cut(string(text), "\n")
	at.urgent = l.failures < urgentAttempts
	return l, at, nil
}

func (l *leasedLink) message() mailer.Message {
	return mailer.Message{Key: l.name(), To: l.To, Subject: l.Subject, Body: l.Body, Secret: true}
}

func (l *leasedLink) renew(ctx context.Context) error {
	return l.sender.db.Scan(ctx, "SELECT t FROM queengate.renew_link_mail($1, $2, $3) t WHERE t IS NOT NULL", []any{l.TokenHash, l.until, leaseTime}, &l.until)
}

func (l *leasedLink) record(ctx context.Context, failure error) error {
	var retryIn *time.Duration
	switch {
	case failure == nil, errors.Is(failure, mailer.ErrRecipient):
	case errors.Is(failure, mailer.ErrMailboxBusy), mailer.Rejected(failure), l.failures >= quickLinkRetries:
		retryIn = new(backoff(firstRetry, l.failures, maxRetry))
	default: // due when the pause ends, so that it comes before the notifications
		retryIn = new(backoff(firstPause, l.failures, maxPause))
	}
	return l.sender.db.Exec(ctx, "SELECT queengate.record_link_mail($1, $2, $3, $4)", l.TokenHash, l.until, failure == nil, retryIn)
}
