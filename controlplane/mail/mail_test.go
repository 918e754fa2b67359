package mail

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/controlplane/eventtext"
	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/credentials/keyring"
	"github.com/queengate/queengate/internal/findings"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func wantRows(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("(-want +got):\n%s", cmp.Diff(want, got))
	}
}

type mailServer struct {
	*world
	smtp *smtptest.Server
}

// newMailServer gives acme the admin ann and the viewer vic, and a second cluster with the admin sam.
func newMailServer(t *testing.T) *mailServer {
	s := &mailServer{newWorld(t), smtptest.New(t)}
	s.query("SELECT queengate.create_cluster((queengate.cluster($1)).tenant_id, 'staging', 'free', 'eu')", s.acme)
	s.query(`SELECT queengate.create_user((queengate.cluster($1)).tenant_id, name || '@example.com')
		FROM unnest('{ann,sam,vic}'::text[]) name`, s.acme)
	s.query(`SELECT queengate.grant_cluster_role(c.id, name || '@example.com', role) FROM queengate.clusters c
		JOIN (VALUES (1, 'acme', 'ann', 'admin'), (2, 'staging', 'ann', 'admin'), (3, 'staging', 'sam', 'admin'), (4, 'acme', 'vic', 'viewer')) r (n, slug, name, role) USING (slug) ORDER BY n`)
	s.query("DELETE FROM queengate.tenant_owners RETURNING ''")
	return s
}

func (s *mailServer) choose(name string, problems, billing, muted any) {
	s.query("SELECT queengate.set_mail_settings(id, $2, $3, $4, $5) FROM queengate.users WHERE email = $1", name+"@example.com", problems, billing, s.acme, muted)
}

// raise reports a finding of acme.
func (s *mailServer) raise(kind, summary string, fields ...string) {
	s.raiseIn("acme", kind, summary, fields...)
}

// raiseIn queues an event about the finding whose id is summary. fields are names and values; with an outcome, the finding ends.
func (s *mailServer) raiseIn(cluster, kind, summary string, fields ...string) {
	data := map[string]string{"finding_id": summary, "kind": kind, "severity": "critical", "summary": summary, "cluster": cluster, "status": "suspended"}
	for pair := range slices.Chunk(fields, 2) {
		data[pair[0]] = pair[1]
	}
	topic, event := "problems", eventtext.FindingOpened
	if findings.Kinds[kind].Account {
		topic = "account"
	}
	if data["outcome"] != "" {
		event = eventtext.FindingResolved
	}
	s.query("SELECT queengate.queue_finding_mail(id, $2, $3, $4) FROM queengate.clusters WHERE slug = $1", cluster, topic, event, data)
}

// gateway returns a new sender that uses the mail server at addr.
func (w *world) gateway(addr string) *Sender {
	keys, err := keyring.New(keyring.MailLinks, []byte("key"))
	w.must(err)
	return New(Options{
		Log: slog.New(slog.DiscardHandler), Pool: w.pool, Keys: keys, Site: eventtext.Site{PublicURL: "https://queues.example"},
		Server: mailer.Server{Addr: addr, From: "q@queues.example", TLS: "off"},
	})
}

// refuse makes the server give a reply to every recipient.
func (s *mailServer) refuse(code int, text string) {
	s.smtp.Use(smtptest.Hooks{Recipient: func(string) error { return smtptest.Reply(code, text) }})
}

func (s *mailServer) accept() { s.smtp.Use(smtptest.Hooks{}) }

// skipWaits makes all retries due.
func (w *world) skipWaits() {
	w.query("WITH l AS (UPDATE queengate.mail_links SET due_at = now()) UPDATE queengate.mailboxes SET due_at = now() RETURNING ''")
}

// wantResult makes one attempt from a new gateway.
func (s *mailServer) wantResult(want result) {
	s.t.Helper()
	if claimed, err := s.gateway(s.smtp.Addr).Step(s.t.Context()); !claimed || resultOf(err) != want {
		s.t.Fatalf("got %v and %v, want an attempt that is %s", claimed, err, want)
	}
}

// collect lets three gateways send all that is due, and returns it by recipient.
func (s *mailServer) collect() []smtptest.Message {
	var gateways sync.WaitGroup
	for range 3 {
		sender := s.gateway(s.smtp.Addr)
		gateways.Go(func() {
			for claimed := true; claimed; {
				var err error
				if claimed, err = sender.Step(s.t.Context()); err != nil && !claimed {
					s.t.Error(err)
				}
			}
		})
	}
	gateways.Wait()
	return slices.SortedStableFunc(slices.Values(s.smtp.Take()), func(a, b smtptest.Message) int { return strings.Compare(a.To, b.To) })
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

func TestWhoGetsMail(t *testing.T) {
	s := newMailServer(t)
	want := func(names ...string) {
		t.Helper()
		s.raise("dead_letters", "Problem")
		for i := range names {
			names[i] += ": acme needs attention"
		}
		s.wantMail(names...)
	}
	want("ann")

	// A tenant from before the upgrade gets none until a user asks or the operator names an owner.
	s.query("UPDATE queengate.tenants SET mail_by_default = false RETURNING ''")
	want()
	s.query(`SELECT queengate.set_plan_offer('free', '{"currency":"EUR","monthly_fee":"1.00"}', false)`)
	s.choose("vic", true, nil, nil)
	s.choose("sam", true, nil, nil) // who has no role on this cluster
	want("vic")
	s.query("INSERT INTO queengate.tenant_owners SELECT tenant_id, id FROM queengate.users WHERE email LIKE 'ann@%' RETURNING ''")
	want("ann", "vic")

	s.choose("ann", nil, nil, true)
	s.choose("ann", nil, false, nil)
	want("vic")
	s.choose("ann", nil, nil, false)

	// What is still queued is dropped too.
	s.raise("dead_letters", "Problem")
	s.choose("ann", false, nil, nil)
	s.query("SELECT queengate.revoke_cluster_role($1, 'vic@example.com')", s.acme)
	s.wantMail("vic: Security notice: You were removed from the cluster acme, and have no role left in acme")
	want()
	wantRows(t, s.query("SELECT email FROM queengate.mail_queue"))
}

func TestAccountMailIgnoresTheProblemSwitchAndMuting(t *testing.T) {
	s := newMailServer(t)
	raise := func() {
		s.raise("dead_letters", "Problem")
		s.raise("deletion", "The cluster will be deleted")
	}
	s.choose("vic", nil, true, nil) // who may not read statements
	for _, problems := range []bool{false, true} {
		s.choose("ann", problems, nil, problems)
		raise()
		s.wantMail("ann: acme is scheduled for deletion")
	}

	s.query("UPDATE queengate.tenants SET mail_by_default = false RETURNING ''")
	raise()
	s.wantMail()

	// Switching off drops what is queued under that switch.
	s.choose("ann", true, true, false)
	raise()
	s.choose("ann", false, nil, nil)
	s.wantMail("ann: acme is scheduled for deletion")
	raise()
	s.choose("ann", nil, false, nil)
	raise()
	s.wantMail()
}

func TestPlanAndPriceChangesReachThoseWhoMayKnow(t *testing.T) {
	s := newMailServer(t)
	own, operator := s.hook(s.acme), s.hook(nil)
	s.query(`SELECT queengate.set_plan_offer('pro', '{"currency":"EUR","monthly_fee":"499.00"}', true)`)
	s.query("SELECT queengate.set_tenant_external_id((queengate.cluster($1)).tenant_id, 'cus_1')", s.acme)
	s.query("SELECT queengate.assign_plan($1, 'pro')", s.acme)
	s.wantMail("ann: The plan or price of acme has changed")
	s.query(`SELECT queengate.set_plan_offer('pro', '{"currency":"EUR","monthly_fee":"999.00"}', true)`)
	m := s.wantMail("ann: The plan or price of acme has changed")
	if want := "acme: The price of the plan pro has changed from 499.00 EUR a month to 999.00 EUR a month.\nhttps://queues.example/dashboard/billing?cluster=acme\n"; !strings.HasPrefix(m.Body, want) {
		t.Errorf("got:\n%s", m.Body)
	}
	s.query("SELECT queengate.create_cluster((queengate.cluster($1)).tenant_id, plan, plan, 'eu') FROM unnest('{free,pro}'::text[]) plan", s.rival)
	s.wantMail()

	const columns = "type, data->>'cluster', data->>'previous_plan', data->>'plan', data#>>'{previous_price,monthly_fee}', data#>>'{price,monthly_fee}', data->>'external_id'"
	own.want(columns, "cluster.plan_changed acme free pro", "cluster.plan_changed acme pro pro")
	operator.want(columns, "cluster.plan_changed acme free pro 499.00 cus_1", "cluster.plan_changed acme pro pro 499.00 999.00 cus_1", "cluster.plan_changed pro pro 999.00")
	wantRows(t, s.query(`SELECT concat_ws(' ', t.slug, o.cluster_id, target, meta#>>'{from,monthly_fee}', meta#>>'{to,monthly_fee}')
		FROM queengate.operations o JOIN queengate.tenants t ON t.id = o.tenant_id WHERE action = 'price_changed'`), "acme acme 499.00 999.00")
}
