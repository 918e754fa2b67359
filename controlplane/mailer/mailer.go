// Package mailer sends plain-text email through the operator's SMTP server.
package mailer

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	netmail "net/mail"
	"net/netip"
	"net/url"
	"strconv"

	"github.com/wneessen/go-mail"

	"github.com/queengate/queengate/internal/settings/parse"
)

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
	_, err := c.client(context.Background())
	if _, bad := netmail.ParseAddress(c.From); bad != nil {
		err = errors.Join(err, fmt.Errorf("smtp.from = %q: want an email address", c.From))
	}
	if (c.Username == "") != (c.Password == "") {
		err = errors.Join(err, errors.New("smtp.username and smtp.password: want both or neither"))
	}
	return err
}

// client returns a client whose connections last until ctx ends.
func (c Server) client(ctx context.Context, options ...mail.Option) (*mail.Client, error) {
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
	options = append(options, mail.WithPort(int(port)), mail.WithTimeout(connectTimeout), mail.WithTLSConfig(secure), mail.WithDialContextFunc(c.dialer(ctx, secure)))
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
