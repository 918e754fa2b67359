//go:build system

package mail

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func TestHangingRecipientsLeaveOthersAConnection(t *testing.T) {
	s := newMailServer(t)
	sender := s.gateway(s.smtp.Addr)
	var hanging atomic.Int64
	s.smtp.Use(smtptest.Hooks{Recipient: func(address string) error {
		if address == "new@example.com" || address == "ann@example.com" {
			return nil
		}
		hanging.Add(1)
		<-t.Context().Done()
		return errDenied
	}})
	awaitHanging := func(n int64) {
		testkit.Eventually(t, testkit.Patience, fmt.Sprint(n, " attempts"), func() bool { return hanging.Load() == n })
	}
	for i := range 5 {
		go sender.SendNow(context.Background(), s.invite(fmt.Sprintf("mistyped%d@example.com", i)))
	}
	awaitHanging(5)
	s.notify(400)
	s.alertMembers("large", "critical", 50)
	s.run(sender)
	awaitHanging(5 + 2 + 2)

	s.signUp("new@example.com")
	s.raise("dead_letters", "Problem")
	testkit.Eventually(t, testkit.Patience, "the link and the alert", func() bool { return s.attempts(sender, delivered) == 2 })
	awaitHanging(5 + 2 + 2)
}

func TestAClaimDoesNotReadAllStatements(t *testing.T) {
	s := newMailServer(t)
	s.notify(20_000)
	tx, err := s.pool.Begin(t.Context())
	s.must(err)
	defer func() { s.must(tx.Rollback(t.Context())) }()
	_, err = tx.Exec(t.Context(), "ANALYZE queengate.mail_queue")
	s.must(err)
	const claims = 10 // PostgreSQL may change the plan after five
	for range claims {
		_, err = tx.Exec(t.Context(), "SELECT queengate.claim_next_notification('1 minute', true, '{alerts,retries,bulk}', NULL, NULL)")
		s.must(err)
	}
	var read int
	s.must(tx.QueryRow(t.Context(),
		"SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'mail_queue'").Scan(&read))
	if read == 0 || read > 300*claims {
		t.Errorf("%d claims read %d events", claims, read)
	}
}
