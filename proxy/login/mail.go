package login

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
	"github.com/queengate/queengate/wire"
)

const mailTimeout = 8 * time.Second

// SMTP configures the mail server. Without Addr no email is sent.
type SMTP struct {
	Addr     string // host:port
	From     string
	Username string
	Password string `json:"-"`
	TLS      string // "starttls" (the default), "implicit" or "off"
	CA       string // PEM certificates to trust instead of the system's
}

func (c SMTP) validate() error {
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

func (c SMTP) client(options ...mail.Option) (*mail.Client, error) {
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
	options = append(options, mail.WithPort(int(port)), mail.WithTimeout(mailTimeout), mail.WithTLSConfig(secure))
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

// SendsMail reports whether links are mailed.
func (s *Service) SendsMail() bool { return s.opts.SMTP.Addr != "" }

func (s *Service) sendMail(ctx context.Context, to, subject, body string) error {
	// An account named "x<y@example.com>" must not be mailed at y@example.com.
	if parsed, err := netmail.ParseAddress(to); err != nil || parsed.Address != to {
		return errors.New("the recipient is not a plain email address")
	}
	host, err := mailHost(s.opts.PublicURL)
	if err != nil {
		return fmt.Errorf("login.public_url: %w", err)
	}
	m := mail.NewMsg(mail.WithNoDefaultUserAgent(), mail.WithEncoding(mail.EncodingQP)) // needs no 8BITMIME
	m.SetMessageIDWithValue(rand.Text() + "@" + host)
	m.Subject(subject)
	m.SetBodyString(mail.TypeTextPlain, body)
	client, err := s.opts.SMTP.client(mail.WithHELO(host))
	if err := errors.Join(err, m.From(s.opts.SMTP.From), m.To(to)); err != nil {
		return err
	}
	return client.DialAndSendWithContext(ctx, m)
}

// mailLink reports whether the mail server accepted the link, and logs why not. A tenant can choose part of its slug, so
// the subject never has it.
func (s *Service) mailLink(ctx context.Context, token Token, info wire.LinkInfo) bool {
	subject, intro := "Set your Queengate password", "Open this link to set your Queengate password:"
	if info.Kind == kindInvite {
		subject = "You are invited to a cluster on Queengate"
		intro = fmt.Sprintf("Open this link to join the cluster %q as %s:", info.ClusterSlug, info.Role)
	}
	body := fmt.Sprintf("%s\n\n%s\n\nThe link works once, until %s.\nIf you did not expect this email, ignore it.\n",
		intro, s.opts.PublicURL+token.path(info.Kind), info.ExpiresAt.UTC().Format("2 January 2006 15:04 MST"))
	if err := s.sendMail(ctx, info.Email, subject, body); err != nil {
		s.opts.Log.Warn("cannot send email", "kind", info.Kind, "err", err)
		return false
	}
	if err := s.db.exec(ctx, `SELECT queengate.mark_link_mailed($1)`, token.Hash()); err != nil {
		s.opts.Log.Warn("cannot record that a link was mailed; it counts as seen by its issuer", "err", err)
	}
	return true
}
