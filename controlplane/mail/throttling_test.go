package mail

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

var errThrottled = smtptest.Reply(454, "Throttling failure: Maximum sending rate exceeded")

func TestOnlyDeferredLinksAndAlertsPauseBulkEmail(t *testing.T) {
	signUp := func(s *mailServer) { s.signUp("new@example.com") }
	alert := func(s *mailServer) { s.raise("dead_letters", "Problem") }
	for name, c := range map[string]struct {
		queue  func(*mailServer)
		reply  error
		pauses int // of five attempts, each by another gateway
	}{
		"throttled link":      {signUp, errThrottled, urgentAttempts},
		"greylisted alert":    {alert, smtptest.Reply(450, "4.2.0 Greylisted"), urgentAttempts},
		"throttled statement": {func(s *mailServer) { s.notify(1) }, errThrottled, 0},
		"denied address":      {signUp, errDenied, 0},
		"unknown address":     {alert, smtptest.Reply(550, "5.1.1 User unknown"), 0},
		"full mailbox":        {signUp, smtptest.Reply(452, "4.2.2 Mailbox full"), 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := newMailServer(t)
			c.queue(s)
			for attempt := range 5 {
				sender := s.gateway(s.smtp.Addr)
				s.order(sender, 1, c.reply)
				if paused := !sender.schedule.throttling.until.IsZero(); paused != (attempt < c.pauses) {
					t.Errorf("attempt %d: bulk email is paused: %v", attempt+1, paused)
				}
			}
		})
	}
}

func TestThrottledLinkPausesBulkRetriesButNoAlertRetry(t *testing.T) {
	s := newMailServer(t)
	s.notify(2)
	wantRows(t, s.order(s.gateway(s.smtp.Addr), 1, errThrottled), "owner1")
	s.raise("dead_letters", "Problem")
	wantRows(t, s.order(s.gateway(s.smtp.Addr), 1, errThrottled), "ann")

	sender := s.gateway(s.smtp.Addr)
	sender.SendNow(t.Context(), s.invite("new@example.com"))
	notifications := sender.schedule.next(false)[1]
	var claimed []string
	for {
		e, at, err := sender.claimNotification(t.Context(), notifications)
		if errors.Is(err, pgx.ErrNoRows) {
			break
		}
		s.must(err)
		claimed = append(claimed, fmt.Sprint(at.class, " ", e.message().To))
	}
	wantRows(t, claimed, "retries ann@example.com")
}

func TestDeferralsCannotStopBulkEmail(t *testing.T) {
	const seconds = 500
	every := func(n int) func(int) bool { return func(second int) bool { return second%n == 0 } }
	for name, c := range map[string]struct {
		deferred        func(second int) bool
		longest, paused int
	}{
		"one link":                        {every(seconds), 15, 15},
		"one greylisted link":             {func(s int) bool { return s == 0 || s == 1 || s == 3 }, 18, 18},
		"one greylisted alert":            {func(s int) bool { return s == 0 || s == 5 || s == 15 }, 20, 25},
		"steady sign-ups":                 {every(1), 20, 400},
		"a sign-up just after each pause": {every(16), 15, 376},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &New(Options{}).schedule
			var current, longest, paused int
			for second := range seconds {
				if c.deferred(second) {
					s.finished(slot{class: links, urgent: true}, errThrottled)
				}
				s.finished(slot{}, nil) // the server still accepts some email
				if current++; s.allows(bulk) {
					current = 0
				}
				longest, paused = max(longest, current), paused+min(current, 1)
				time.Sleep(time.Second)
			}
			if longest != c.longest || paused != c.paused {
				t.Errorf("%s: bulk email paused for %d s, at most %d in a row; want %d and %d", name, paused, longest, c.paused, c.longest)
			}
		})
	}
}
