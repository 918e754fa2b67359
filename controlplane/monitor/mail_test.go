package monitor

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/controlplane/mail"
	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

type mailServer struct {
	*world
	smtp *smtptest.Server
}

// newMailServer gives acme the admin ann and the viewer vic, and a second cluster with the admin sam.
func newMailServer(t *testing.T) *mailServer {
	s := &mailServer{newWorld(t), smtptest.New(t)}
	s.options.SendsMail = true
	s.query("SELECT queengate.create_cluster((queengate.cluster($1)).tenant_id, 'staging', 'free', 'eu')", s.acme)
	s.query(`SELECT queengate.create_user((queengate.cluster($1)).tenant_id, name || '@example.com')
		FROM unnest('{ann,sam,vic}'::text[]) name`, s.acme)
	s.query(`SELECT queengate.grant_cluster_role(c.id, name || '@example.com', role) FROM queengate.clusters c
		JOIN (VALUES (1, 'acme', 'ann', 'admin'), (2, 'staging', 'ann', 'admin'), (3, 'staging', 'sam', 'admin'),
			(4, 'acme', 'vic', 'viewer')) r (n, slug, name, role) USING (slug) ORDER BY n`)
	s.query("DELETE FROM queengate.tenant_owners RETURNING ''")
	return s
}

func (s *mailServer) choose(name string, problems, billing, muted any) {
	s.query("SELECT queengate.set_mail_settings(id, $2, $3, $4, $5) FROM queengate.users WHERE email = $1", name+"@example.com", problems,
		billing, s.acme, muted)
}

// collect sends all that is due, and returns it by recipient.
func (s *mailServer) collect() []smtptest.Message {
	sender := mail.New(mail.Options{
		Log: slog.New(slog.DiscardHandler), Pool: s.pool, Site: eventtext.Site{PublicURL: "https://queues.example"},
		Server: mailer.Server{Addr: s.smtp.Addr, From: "q@queues.example", TLS: "off"},
	})
	for claimed := true; claimed; {
		var err error
		if claimed, err = sender.Step(s.t.Context()); !claimed {
			s.must(err)
		}
	}
	return slices.SortedStableFunc(slices.Values(s.findingMail()), func(a, b smtptest.Message) int { return strings.Compare(a.To, b.To) })
}

// wantMail compares the recipients and subjects of what is due, and returns the last email.
func (s *mailServer) wantMail(want ...string) (last smtptest.Message) {
	s.t.Helper()
	var got []string
	for _, last = range s.collect() {
		got = append(got, last.To[:3]+": "+last.Subject)
	}
	wantRows(s.t, got, want...)
	return last
}

// findingMail takes the sent emails, without the security notices that package mail tests.
func (s *mailServer) findingMail() []smtptest.Message {
	return slices.DeleteFunc(s.smtp.Take(), func(m smtptest.Message) bool { return strings.HasPrefix(m.Subject, "Security notice") })
}
