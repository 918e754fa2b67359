package mailer

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	netmail "net/mail"
	"net/textproto"
	"regexp"
	"time"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"
)

const (
	connectTimeout  = 30 * time.Second // each for connecting, the greeting, and TLS with the login
	envelopeTimeout = 2 * time.Minute
	// confirmTimeout is what RFC 5321 advises for the last reply. The server has the message by then, so giving up causes a second copy.
	confirmTimeout = 10 * time.Minute
	quitTimeout    = time.Second
)

// Message is one email.
type Message struct {
	// Key is the same for all attempts to send this email, and for no other. Its hash becomes the Message-ID.
	Key               string
	To, Subject, Body string
	// Unsubscribe is the page that switches off a notification. It is empty for an email that someone has asked for.
	Unsubscribe string
	// Secret keeps the text of the server's last reply out of errors, because a content filter may quote the body.
	Secret bool
}

// A failure without one of these marks came after the recipient was named, and may concern that email or all.
var (
	// ErrServer marks a failure before the recipient was named, which therefore affects all email.
	ErrServer = errors.New("cannot use the mail server")
	// ErrRecipient and ErrMailboxBusy mark a permanent and a temporary failure of one address.
	ErrRecipient   = errors.New("the recipient is refused")
	ErrMailboxBusy = errors.New("the mailbox is temporarily unavailable")
)

// Rejected reports whether the server has refused an email permanently after learning its recipient, for whatever reason.
func Rejected(err error) bool {
	reply, ok := errors.AsType[*textproto.Error](err)
	return ok && reply.Code >= 500 && !errors.Is(err, ErrServer)
}

// Send returns when the server has accepted the message, which can take minutes, or when ctx ends. The server may then still accept it.
// publicURL is the gateway's origin.
func (c Server) Send(ctx context.Context, publicURL string, message Message) error {
	// An account named "x<y@example.com>" must not be mailed at y@example.com.
	if parsed, err := netmail.ParseAddress(message.To); err != nil || parsed.Address != message.To {
		return fmt.Errorf("%w: not a plain email address", ErrRecipient)
	}
	host, err := mailHost(publicURL)
	if err != nil {
		return fmt.Errorf("login.public_url: %w", err)
	}
	m, err := message.encode(c.From, host)
	if err != nil {
		return err
	}
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	client, err := c.client(ctx, mail.WithHELO(host))
	if err != nil {
		return err
	}
	session, err := client.DialToSMTPClientWithContext(ctx)
	if err != nil {
		return fmt.Errorf("%w: connect: %w", ErrServer, err)
	}
	// The library's own Send has one timeout for all steps, and hides the server's reply.
	if err = sendEnvelope(session, m); err == nil {
		err = sendContent(session, m, message.Secret)
	}
	if session.UpdateDeadline(quitTimeout) == nil {
		_ = session.Quit() // the outcome is already known
	}
	return err
}

func (message Message) encode(from, host string) (*mail.Msg, error) {
	m := mail.NewMsg(mail.WithNoDefaultUserAgent(), mail.WithEncoding(mail.EncodingQP)) // needs no 8BITMIME
	m.SetMessageIDWithValue(fmt.Sprintf("%.16x@%s", sha256.Sum256([]byte(message.Key)), host))
	m.Subject(message.Subject)
	m.SetBodyString(mail.TypeTextPlain, message.Body)
	if message.Unsubscribe != "" {
		m.SetGenHeader(mail.HeaderListUnsubscribe, "<"+message.Unsubscribe+">")
		m.SetGenHeader("Auto-Submitted", "auto-generated") // stops out-of-office replies
	}
	return m, errors.Join(m.From(from), m.To(message.To))
}

// dialer closes its connections when lifetime ends. The library obeys a context only while it connects.
func (c Server) dialer(lifetime context.Context, secure *tls.Config) mail.DialContextFunc {
	dial := new(net.Dialer).DialContext
	if c.TLS == "implicit" {
		dial = (&tls.Dialer{Config: secure}).DialContext
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err == nil {
			context.AfterFunc(lifetime, func() { _ = conn.Close() })
		}
		return conn, err
	}
}

func sendEnvelope(session *smtp.Client, m *mail.Msg) error {
	from, fromErr := m.GetSender(false)
	to, toErr := m.GetRecipients()
	if err := errors.Join(fromErr, toErr, session.UpdateDeadline(envelopeTimeout)); err != nil {
		return err
	}
	if err := session.Mail(from); err != nil {
		return fmt.Errorf("%w: MAIL FROM: %w", ErrServer, err)
	}
	if err := session.Rcpt(to[0]); err != nil {
		return fmt.Errorf("RCPT TO: %w", markMailboxError(err))
	}
	return nil
}

func sendContent(session *smtp.Client, m *mail.Msg, secret bool) error {
	content, err := session.Data()
	if err == nil {
		_, err = m.WriteTo(content)
	}
	if err == nil {
		err = session.UpdateDeadline(confirmTimeout)
	}
	if err != nil {
		_ = session.Close() // any further command would end the incomplete message, and the server would deliver it
		return fmt.Errorf("DATA: %w", err)
	}
	if err := content.Close(); err != nil {
		if reply, ok := errors.AsType[*textproto.Error](err); ok && secret {
			reply.Msg = enhancedStatus.FindString(reply.Msg)
		}
		return fmt.Errorf("end of DATA: %w", err)
	}
	return nil
}

var (
	enhancedStatus = regexp.MustCompile(`^[45]\.\d+\.\d+`)
	// aboutMailbox matches the status codes for a bad destination address, a disabled or full mailbox, and a non-ASCII address. It also
	// knows the usual words of servers that send no such code.
	aboutMailbox = regexp.MustCompile(`(?i)^([45]\.(1\.([12346]|10)|2\.[12]|6\.7)|(5\.0\.0 )?(no such user|unknown user|user unknown|unrouteable address))\b`)
)

// markMailboxError marks a reply to RCPT if it is about the recipient. Servers also use that reply to refuse the client or the sender.
func markMailboxError(err error) error {
	reply, ok := errors.AsType[*textproto.Error](err)
	switch {
	case !ok || !aboutMailbox.MatchString(reply.Msg):
		return err
	case reply.Code < 500:
		return fmt.Errorf("%w: %w", ErrMailboxBusy, err)
	}
	return fmt.Errorf("%w: %w", ErrRecipient, err)
}
