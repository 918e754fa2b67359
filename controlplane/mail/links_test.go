package mail

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"testing"

	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

// newLink returns a link whose body is its token.
func newLink(kind, address string) Link {
	token := rand.Text()
	hash := sha256.Sum256([]byte(token))
	return Link{TokenHash: hash[:], Kind: kind, To: address, Subject: "Link", Body: token}
}

func (w *world) signUp(address string) Link {
	l := newLink("signup", address)
	w.query("SELECT queengate.begin_signup($1, $2, NULL, NULL)::text", l.TokenHash, address)
	w.must(w.gateway("").Queue(w.t.Context(), l))
	return l
}

func (w *world) forgot(address string) Link {
	l := newLink("forgot", address)
	w.query("SELECT (queengate.issue_reset(id, $1, '1 hour', NULL, NULL)).email FROM queengate.users WHERE email = $2", l.TokenHash, address)
	w.must(w.gateway("").Queue(w.t.Context(), l))
	return l
}

// invite issues and counts ann's invitation, as the control API does.
func (s *mailServer) invite(address string) Link {
	l := newLink("invite", address)
	wantRows(s.t, s.query(`SELECT queengate.reserve_address_mail('invite', (queengate.issue_invite($1, $2, 'viewer', $3, '1 day', id, NULL)).email)::text
		FROM queengate.users WHERE email LIKE 'ann@%'`, s.acme, address, l.TokenHash), "00:00:00")
	return l
}

func TestLinksAreRetriedAndCountOnlyWhenSent(t *testing.T) {
	s := newMailServer(t)
	s.refuse(451, "4.3.0 try later")
	var last Link
	for range 4 {
		last = s.signUp("new@example.com")
		s.wantResult(failed)
	}
	s.accept()
	s.skipWaits()
	wantText(t, s.wantMail("new: Link").Body, last.Body, true)

	for _, tag := range []string{"1", "2", "3", "4"} {
		s.signUp("new+" + tag + "@example.com")
	}
	s.wantMail("new: Link", "new: Link")
}

func TestARestoredDatabaseHoldsItsLinks(t *testing.T) {
	s := newMailServer(t)
	s.signUp("new@example.com")
	s.query("SELECT (queengate.begin_epoch('copy', 'switch', NULL)).kind")
	if s.gateway(s.smtp.Addr).SendNow(t.Context(), s.invite("two@example.com")) {
		t.Error("an invitation was mailed")
	}
	s.wantMail()
	s.query("SELECT queengate.release_notifications()::text")
	s.wantMail("new: Link")
}

func TestDeadLinksAreNotSent(t *testing.T) {
	s := newMailServer(t)
	s.refuse(550, "5.1.1 no such user")
	s.signUp("typo@example.com")
	s.wantResult(refused)
	s.query("UPDATE queengate.signups SET expires_at = now() WHERE token_hash = $1 RETURNING ''", s.signUp("late@example.com").TokenHash)
	s.forgot("vic@example.com")
	s.query("SELECT (queengate.issue_reset(id, 'newer', '1 hour', NULL, NULL)).email FROM queengate.users WHERE email LIKE 'vic@%'")
	s.accept()
	s.skipWaits()
	s.wantMail()
	s.signUp("kept@example.com")
	s.query("SELECT queengate.prune_link_mail()")
	wantRows(t, s.query("SELECT email FROM queengate.mail_links"), "kept@example.com")
}

func TestQueuedLinksAreSecret(t *testing.T) {
	s := newMailServer(t)
	l := s.signUp("new@example.com")
	wantText(t, s.query("SELECT l::text || encode(message, 'escape') FROM queengate.mail_links l")[0], l.Body, false)

	s.query("UPDATE queengate.mail_links SET email = 'other@example.com' RETURNING ''")
	s.wantMail()
	s.query("UPDATE queengate.mail_links SET email = 'new@example.com', due_at = now() RETURNING ''")

	sender := s.gateway(s.smtp.Addr)
	log, keys := logOf(sender), sender.opts.Keys
	s.smtp.Use(smtptest.Hooks{Confirm: func(smtptest.Message) error { return smtptest.Reply(550, "5.7.1 spam: "+l.Body) }})
	for _, sender.opts.Keys = range []keyring.Ring{nil, keys} {
		_, _ = sender.Step(t.Context()) // the log has the errors
		s.skipWaits()
	}
	wantText(t, log.String(), "acme.storage_keys", true)
	wantText(t, log.String(), "5.7.1", true)
	wantText(t, log.String(), l.Body, false)
	s.smtp.Take()
	s.accept()
	s.wantMail("new: Link")
}

func TestInvitationsAreTriedAtOnceAndThenQueued(t *testing.T) {
	s := newMailServer(t)
	sender := s.gateway(s.smtp.Addr)
	s.smtp.Use(smtptest.Hooks{Sender: func() error { return smtptest.Reply(451, "4.3.0 try later") }})
	var last Link
	for range 4 {
		if last = s.invite("new@example.com"); sender.SendNow(t.Context(), last) {
			t.Fatal("a refused link counts as mailed")
		}
	}
	s.accept()
	if !sender.SendNow(t.Context(), s.invite("two@example.com")) {
		t.Error("the pause held back an invitation")
	}
	s.smtp.Take()
	s.skipWaits()
	wantText(t, s.wantMail("new: Link").Body, last.Body, true)

	request, giveUp := context.WithCancel(t.Context())
	confirm := make(chan error)
	s.smtp.Use(smtptest.Hooks{Confirm: func(smtptest.Message) error { giveUp(); return <-confirm }})
	if sender.SendNow(request, s.invite("slow@example.com")) {
		t.Error("an unconfirmed link counts as mailed")
	}
	close(confirm)
	s.await("NOT EXISTS (SELECT FROM queengate.mail_links WHERE email LIKE 'slow@%')")
	s.wantMail("slo: Link")
}
