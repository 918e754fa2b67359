//go:build system

package mail

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func TestSlowServerGetsOneCopyAndDelaysNoLink(t *testing.T) {
	s := newMailServer(t)
	confirm := make(chan error)
	s.smtp.Use(smtptest.Hooks{Confirm: func(m smtptest.Message) error {
		if m.To == "new@example.com" {
			return nil
		}
		return <-confirm
	}})
	s.notify(classLimits[bulk].connections)
	s.forgot("vic@example.com")
	sender := s.gateway(s.smtp.Addr)
	sender.renewEvery = 50 * time.Millisecond
	s.run(sender)
	s.await("SELECT count(*) = $1 FROM queengate.mailboxes", classLimits[bulk].connections)
	const leases = " FROM (SELECT due_at FROM queengate.mailboxes UNION ALL SELECT due_at FROM queengate.mail_links) l"
	for range 2 {
		s.await("SELECT min(due_at) > $1::text::timestamptz"+leases, s.query("SELECT max(due_at)::text" + leases)[0])
	}
	s.signUp("new@example.com")
	s.await("SELECT count(*) = 1 FROM queengate.mail_links")
	close(confirm)
	s.await(queuesEmpty)
	const price = "own: The plan or price of acme has changed"
	s.wantMail("new: Link", price, price, "vic: Link")
}
