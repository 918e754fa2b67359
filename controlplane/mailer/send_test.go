package mailer

import (
	"context"
	"errors"
	"testing"

	"github.com/queengate/queengate/internal/testkit/smtptest"
)

func sendTo(ctx context.Context, server *smtptest.Server) error {
	return Server{Addr: server.Addr, From: "q@queues.example", TLS: "off"}.Send(ctx, "https://queues.example", Message{To: "ada@example.com"})
}

func TestOnlyRepliesAboutTheMailboxBlameTheRecipient(t *testing.T) {
	t.Parallel()
	server := smtptest.New(t)
	for _, tt := range []struct {
		code int
		text string
		want error
	}{
		{550, "5.1.1 User unknown", ErrRecipient},
		{556, "5.1.10 Domain does not accept mail", ErrRecipient},
		{550, "No such user here", ErrRecipient},
		{452, "4.2.2 Mailbox full", ErrMailboxBusy},
		{554, "5.7.1 Relay access denied", nil},
		{550, "5.1.0 Sender address rejected: User unknown", nil},
		{450, "4.1.8 Sender address rejected: Domain not found", nil},
		{550, "relay not permitted for 5.1.1.9", nil},
		{530, "5.7.0 Authentication required", nil},
	} {
		server.Use(smtptest.Hooks{Recipient: func(string) error { return smtptest.Reply(tt.code, tt.text) }})
		err := sendTo(t.Context(), server)
		for _, mark := range []error{ErrRecipient, ErrMailboxBusy, ErrServer} {
			if err == nil || errors.Is(err, mark) != errors.Is(tt.want, mark) {
				t.Errorf("%d %s: got %v, want the mark %v", tt.code, tt.text, err, tt.want)
			}
		}
	}
}

func TestCancellingEndsTheWaitForAConfirmation(t *testing.T) {
	t.Parallel()
	server := smtptest.New(t)
	ctx, cancel := context.WithCancel(t.Context())
	server.Use(smtptest.Hooks{Confirm: func(smtptest.Message) error {
		cancel()
		<-t.Context().Done()
		return nil
	}})
	if sendTo(ctx, server) == nil {
		t.Error("an unconfirmed message counts as sent")
	}
}
