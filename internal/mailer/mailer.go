// Package mailer sends plain-text email through the operator's SMTP server.
package mailer

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	netmail "net/mail"
	"net/netip"
	"net/url"
	"strconv"
	"time"

	"github.com/wneessen/go-mail"

	"github.com/queengate/queengate/internal/parse"
)

// timeout bounds each step of a session.
const timeout = 8 * time.Second

// Server has the fields of login.SMTP, which documents them and converts to it.
type Server struct {
	Addr, From, Username string
	Password             string `json:"-"`
	TLS, CA              string
}

// Validate returns all problems of the settings, joined.
func (c Server) Validate() error {
	if c.Addr == "" {
		if c.From != "" || c.Username != "" || c.Password != "" {
			return errors.New("smtp.addr is required with the other smtp settings")
		}
		return nil
	}
	_, err := c.client()
	if _, bad := netmail.ParseAddress(c.From); bad != nil {
		err = errors.Join(err, fmt.Errorf("smtp.from = %q: want an email address", c.From))
	}
	if (c.Username == "") != (c.Password == "") {
		err = errors.Join(err, errors.New("smtp.username and smtp.password: want both or neither"))
	}
	return err
}

func (c Server) client(options ...mail.Option) (*mail.Client, error) {
	host, portText, _ := net.SplitHostPort(c.Addr) // both are empty on failure
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || host == "" || port == 0 {
		return nil, fmt.Errorf("smtp.addr = %q: want host:port", c.Addr)
	}
	secure := &tls.Config{ServerName: host}
	if c.CA != "" {
		if secure.RootCAs = x509.NewCertPool(); !secure.RootCAs.AppendCertsFromPEM([]byte(c.CA)) {
			return nil, errors.New("smtp.ca: want PEM certificates")
		}
	}
	options = append(options, mail.WithPort(int(port)), mail.WithTimeout(timeout), mail.WithTLSConfig(secure))
	// Servers often advertise challenge mechanisms that their password store cannot check, so those come last.
	methods := []mail.SMTPAuthType{mail.SMTPAuthPlain, mail.SMTPAuthLogin}
	switch cmp.Or(c.TLS, "starttls") {
	case "starttls":
		options = append(options, mail.WithTLSPolicy(mail.TLSMandatory))
	case "implicit":
		options = append(options, mail.WithSSL())
	case "off":
		options = append(options, mail.WithTLSPolicy(mail.NoTLS))
		methods = []mail.SMTPAuthType{mail.SMTPAuthPlainNoEnc, mail.SMTPAuthLoginNoEnc}
	default:
		return nil, fmt.Errorf("smtp.tls = %q: want starttls, implicit or off", c.TLS)
	}
	if c.Username != "" {
		options = append(options, mail.WithOpportunisticSMTPAuth(methods...), mail.WithUsername(c.Username), mail.WithPassword(c.Password))
	}
	return mail.NewClient(host, options...)
}

// mailHost returns the name for the SMTP greeting and for Message-ID. Servers refuse a container's bare host name.
func mailHost(publicURL string) (string, error) {
	u, err := url.Parse(publicURL)
	if err != nil {
		return "", err
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err != nil {
		return parse.Host(u.Hostname())
	} else if ip.Is6() {
		return "[IPv6:" + ip.String() + "]", nil
	}
	return "[" + u.Hostname() + "]", nil
}

// Message is one email.
type Message struct {
	To, Subject, Body string
	// Unsubscribe is the page that switches off a notification. It is empty for an email that someone has asked for.
	Unsubscribe string
}

// ErrRecipient marks a failure that another attempt will probably repeat, because the address is invalid or refused.
var ErrRecipient = errors.New("the recipient is refused")

// Send returns when the server has accepted the message, or when ctx ends. The server may then still accept it. publicURL
// is the gateway's origin.
func (c Server) Send(ctx context.Context, publicURL string, message Message) error {
	// An account named "x<y@example.com>" must not be mailed at y@example.com.
	if parsed, err := netmail.ParseAddress(message.To); err != nil || parsed.Address != message.To {
		return fmt.Errorf("%w: not a plain email address", ErrRecipient)
	}
	host, err := mailHost(publicURL)
	if err != nil {
		return fmt.Errorf("login.public_url: %w", err)
	}
	m := mail.NewMsg(mail.WithNoDefaultUserAgent(), mail.WithEncoding(mail.EncodingQP)) // needs no 8BITMIME
	m.SetMessageIDWithValue(rand.Text() + "@" + host)
	m.Subject(message.Subject)
	m.SetBodyString(mail.TypeTextPlain, message.Body)
	if message.Unsubscribe != "" {
		m.SetGenHeader(mail.HeaderListUnsubscribe, "<"+message.Unsubscribe+">")
		m.SetGenHeader("Auto-Submitted", "auto-generated") // stops out-of-office replies
	}
	client, err := c.client(mail.WithHELO(host))
	if err := errors.Join(err, m.From(c.From), m.To(message.To)); err != nil {
		return err
	}
	// The library obeys ctx only while it connects. An abandoned session ends with its timeout.
	done := make(chan error, 1)
	go func() { done <- client.DialAndSendWithContext(ctx, m) }()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err = <-done:
	}
	if m.IsDelivered() {
		return nil // even if QUIT failed
	}
	if e, ok := errors.AsType[*mail.SendError](err); ok && e.Reason == mail.ErrSMTPRcptTo && !e.IsTemp() {
		return fmt.Errorf("%w: %w", ErrRecipient, err)
	}
	return err
}
