package mail

import (
	"context"
	"errors"
	"time"

	"github.com/queengate/queengate/controlplane/mailer"
	"github.com/queengate/queengate/internal/wait"
)

// maxRetry bounds an email's wait after a failure that may be temporary. The runbook promises it.
const maxRetry = 15 * time.Minute

// email is a link or notification that this gateway has leased.
type email interface {
	message() mailer.Message
	renew(ctx context.Context) error
	// record ends the lease. failure is nil if the server has accepted the email.
	record(ctx context.Context, failure error) error
}

// result is the outcome of an attempt, as the metric labels it.
type result string

const (
	delivered result = "delivered"
	refused   result = "refused" // the mailbox is at fault
	failed    result = "failed"  // the server may be at fault
)

func resultOf(err error) result {
	switch {
	case err == nil:
		return delivered
	case errors.Is(err, mailer.ErrRecipient), errors.Is(err, mailer.ErrMailboxBusy):
		return refused
	}
	return failed
}

// start makes one attempt in the background. The channel gets its error once that is recorded.
func (s *Sender) start(e email, at slot) <-chan error {
	done := make(chan error, 1)
	s.running.RLock()
	go func() {
		defer s.running.RUnlock()
		err := s.send(s.sending, e, e.message())
		if s.sending.Err() == nil { // otherwise the lease expires
			s.report(err)
			s.record(s.sending, e, err)
		}
		s.schedule.finished(at, err)
		s.wake()
		done <- err
	}()
	return done
}

// send keeps the lease for as long as the server takes, and holds no database connection meanwhile.
func (s *Sender) send(ctx context.Context, e email, message mailer.Message) error {
	done := make(chan error, 1)
	go func() { done <- s.opts.Server.Send(ctx, s.opts.PublicURL, message) }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(s.renewEvery):
			if err := e.renew(ctx); err != nil {
				s.failures.warn("cannot renew the lease of an email; it may be sent twice", err)
			}
		}
	}
}

func (s *Sender) report(err error) {
	s.attempts.WithLabelValues(string(resultOf(err))).Inc()
	if err != nil {
		s.failures.warn("cannot send email", err)
	}
}

// record retries while the lease may last, because an unrecorded email is sent again.
func (s *Sender) record(ctx context.Context, e email, failure error) {
	ctx, cancel := context.WithTimeout(ctx, leaseTime)
	defer cancel()
	for range wait.NowAndEvery(ctx, pollInterval) {
		err := e.record(ctx, failure)
		if err == nil {
			return
		}
		s.failures.warn("cannot record an attempt to send email; it may be sent twice", err)
	}
}

// backoff doubles a wait with each earlier failure.
func backoff(first time.Duration, failures int, limit time.Duration) time.Duration {
	return min(first<<min(failures, 20), limit)
}
