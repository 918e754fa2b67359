package kafka

import (
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const plain, oauthBearer = "PLAIN", "OAUTHBEARER"

// saslHandshake starts a login, or a re-authentication (KIP-368).
func (c *conn) saslHandshake(req *kmsg.SASLHandshakeRequest) kmsg.Response {
	resp := &kmsg.SASLHandshakeResponse{SupportedMechanisms: []string{plain, oauthBearer}}
	switch {
	case !c.secure: // refused here, before the client sends its secret; clients print this list
		resp.SupportedMechanisms, c.ending = []string{"none without TLS: use SASL_SSL"}, errors.New("login without TLS from beyond loopback")
	case !slices.Contains(resp.SupportedMechanisms, req.Mechanism):
		c.ending = errors.New("unsupported SASL mechanism")
	default:
		c.mechanism, c.rawToken = req.Mechanism, req.Version == 0
		return resp
	}
	resp.ErrorCode = kerr.UnsupportedSaslMechanism.Code
	return resp
}

func (c *conn) saslAuthenticate(req *kmsg.SASLAuthenticateRequest) kmsg.Response {
	if c.mechanism == "" {
		c.ending = errors.New("SaslAuthenticate without SaslHandshake")
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.IllegalSaslState.Code}
	}
	switch expires, r := c.login(string(req.SASLAuthBytes)); {
	case r == nil && expires.IsZero():
		return &kmsg.SASLAuthenticateResponse{}
	case r == nil:
		return &kmsg.SASLAuthenticateResponse{SessionLifetimeMillis: max(1, time.Until(expires).Milliseconds())}
	case kafkawire.Temporary(r.Error) && r.Code != wire.AuthThrottled:
		return nil // clients give up after a failed login, but reconnect after a closed connection
	default:
		return &kmsg.SASLAuthenticateResponse{ErrorCode: kerr.SaslAuthenticationFailed.Code, ErrorMessage: r.message()}
	}
}

// loginWithRawToken serves the frame after a version 0 handshake. Its only way to fail is to close the connection.
func (c *conn) loginWithRawToken(token []byte) error {
	c.rawToken = false
	if _, r := c.login(string(token)); r != nil {
		return r.Error
	}
	_, err := c.stream.Write(make([]byte, 4)) // an empty frame
	return err
}

// login checks the client's SASL message. A refusal ends the connection.
func (c *conn) login(message string) (expires time.Time, r *refusal) {
	secret, cluster := credentials(c.mechanism, message)
	expires, resp := c.session.Login(net.JoinHostPort(c.host, "0"), secret, cluster)
	c.mechanism = ""
	if r = refusalOf(resp); r != nil {
		c.ending = r.Error
	}
	c.loggedIn = r == nil
	return expires, r
}

// credentials parses a message of PLAIN (RFC 4616), whose user name is ignored, or of OAUTHBEARER (RFC 7628). The secret is
// empty if the message is malformed.
func credentials(mechanism, message string) (secret, cluster string) {
	if mechanism == plain {
		if parts := strings.SplitN(message, "\x00", 3); len(parts) == 3 {
			secret = parts[2]
		}
		return secret, ""
	}
	for field := range strings.SplitSeq(message, "\x01") {
		switch key, value, _ := strings.Cut(field, "="); key {
		case "auth":
			if scheme, token, _ := strings.Cut(value, " "); strings.EqualFold(scheme, "Bearer") {
				secret = token
			}
		case "cluster":
			cluster = value
		}
	}
	return secret, cluster
}
