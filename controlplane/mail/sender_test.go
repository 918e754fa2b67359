package mail

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

const queuesEmpty = "NOT EXISTS (TABLE queengate.mail_queue) AND NOT EXISTS (TABLE queengate.mail_links)"

// logOf collects a sender's log. Read it while no attempt runs.
func logOf(s *Sender) *strings.Builder {
	log := new(strings.Builder)
	s.failures.log = slog.New(slog.NewTextHandler(log, nil))
	return log
}

func (w *world) attempts(s *Sender, r result) int {
	var m dto.Metric
	w.must(s.attempts.With(prometheus.Labels{"result": string(r)}).Write(&m))
	return int(m.GetCounter().GetValue())
}

// run runs a sender until the test ends.
func (w *world) run(s *Sender) *Sender {
	var running sync.WaitGroup
	w.t.Cleanup(running.Wait)
	running.Go(func() { s.Run(w.t.Context()) })
	return s
}

func (w *world) holds(condition string, args ...any) bool {
	return w.query("SELECT ("+condition+")::text", args...)[0] == "true"
}

func (w *world) await(condition string, args ...any) {
	w.t.Helper()
	testkit.Eventually(w.t, testkit.Patience, condition, func() bool { return w.holds(condition, args...) })
}

// notify queues a change of price for owner1@example.com, owner2 and so on, each in a tenant of their own.
func (w *world) notify(owners int) {
	w.query(`INSERT INTO queengate.mail_queue (email, topic, type, data)
		SELECT 'owner' || n || '@example.com', 'account', 'cluster.plan_changed', jsonb_build_object('cluster', 'acme', 'tenant_id', gen_random_uuid())
		FROM generate_series(1, $1) n RETURNING ''`, owners)
}

// order makes some attempts without waiting for retries, and returns the names that the server was asked to mail.
func (s *mailServer) order(sender *Sender, attempts int, reply error) (names []string) {
	asked := make(chan string, 1)
	s.smtp.Use(smtptest.Hooks{Recipient: func(address string) error { asked <- address; return reply }})
	for range attempts {
		if claimed, err := sender.Step(s.t.Context()); !claimed || len(asked) == 0 {
			s.t.Fatalf("no attempt after %v: %v", names, err)
		}
		names = append(names, strings.TrimSuffix(<-asked, "@example.com"))
		if reply != nil {
			s.skipWaits()
		}
	}
	return names
}

func TestLinksComeFirstButLeaveNotificationsAShare(t *testing.T) {
	s := newMailServer(t)
	s.notify(2)
	for i := range 5 {
		s.signUp(fmt.Sprintf("new%d@example.com", i))
	}
	s.forgot("vic@example.com")
	wantRows(t, s.order(s.gateway(s.smtp.Addr), 8, nil), "vic", "new0", "new1", "new2", "owner1", "new3", "new4", "owner2")
}

func TestFailingServerIsProbedWithOtherAddresses(t *testing.T) {
	s := newMailServer(t)
	sender, denied := s.gateway(s.smtp.Addr), smtptest.Reply(554, "5.7.1 Relay access denied")
	s.signUp("new@example.com")
	s.forgot("vic@example.com")
	wantRows(t, s.order(sender, 2, denied), "vic", "new")
	s.notify(2)
	wantRows(t, s.order(sender, 3, denied), "vic", "new", "owner1")
	if n := s.attempts(sender, failed); n != 5 {
		t.Errorf("the alert's metric counts %d of 5 failures", n)
	}
}

func TestOneDeniedAddressDoesNotBlockTheRest(t *testing.T) {
	s := newMailServer(t)
	s.smtp.Use(smtptest.Hooks{Recipient: func(address string) error {
		if address == "bad@example.com" || address == "owner1@example.com" {
			return smtptest.Reply(554, "5.7.1 Access denied")
		}
		return nil
	}})
	s.signUp("bad@example.com")
	s.notify(5)
	s.run(s.gateway(s.smtp.Addr))
	s.await("SELECT count(*) = 1 FROM queengate.mail_queue")
}

func TestRepeatedEmailKeepsItsMessageID(t *testing.T) {
	s := newMailServer(t)
	copies := map[string]int{}
	for range 2 {
		for _, enqueue := range []func(){func() { s.notify(1) }, func() { s.signUp("new@example.com") }} {
			enqueue()
			s.smtp.Use(smtptest.Hooks{Confirm: func(smtptest.Message) error { return smtptest.Reply(451, "4.3.0 error") }})
			s.wantResult(failed)
			s.accept()
			s.skipWaits()
			for _, m := range s.collect() {
				copies[m.Header.Get("Message-ID")]++
			}
		}
	}
	for id, n := range copies {
		if n != 2 || len(copies) != 4 {
			t.Errorf("%s, one of %d ids, was used %d times; want 4 ids, each used twice", id, len(copies), n)
		}
	}
}

func TestEachNewCauseIsLoggedOnce(t *testing.T) {
	s := newMailServer(t)
	s.notify(5)
	sender := s.gateway(s.smtp.Addr)
	log := logOf(sender)
	for _, tt := range []struct {
		reply string
		isNew bool
	}{
		{"5.7.1 <a@example.com>: Relay access denied, id 4F2", true},
		{"5.7.1 <b@example.com>: Relay access denied, id 9C1", false},
		{"5.7.1 Client host rejected", true},
		{"5.7.25 Client host rejected", true},
		{"5.7.1 Client host rejected", false},
	} {
		log.Reset()
		s.order(sender, 1, smtptest.Reply(554, tt.reply))
		wantText(t, log.String(), tt.reply, tt.isNew)
	}
}
