package login

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/text/unicode/norm"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// Default lifetimes of links.
const (
	InviteTTL = 7 * 24 * time.Hour
	ResetTTL  = time.Hour
)

const (
	kindInvite      = "invite"
	kindReset       = "reset"
	kindForgot      = "forgot" // a reset link that its user has asked for
	dashboardPath   = "/dashboard/"
	maxQueuedResets = 256
	maxNameLength   = 200
)

// Token is the secret of a session or a link. Only its hash is stored.
type Token string

// NewToken returns a token of 256 random bits.
func NewToken() Token {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails
	return Token(base64.RawURLEncoding.EncodeToString(b[:]))
}

// Hash returns the form in which the token is stored.
func (t Token) Hash() []byte {
	sum := sha256.Sum256([]byte(t))
	return sum[:]
}

// path puts the token in the fragment, which browsers do not send to servers and so stays out of their logs.
func (t Token) path(kind string) string { return dashboardPath + kind + "#" + string(t) }

// Deliver mails a stored link that the sender of r has issued. If SMTP is off, fails or takes more than ten seconds, it returns
// the URL to pass on. Run retries the email.
func (s *Service) Deliver(r *http.Request, token Token, info wire.LinkInfo) wire.Link {
	link := wire.Link{ExpiresAt: info.ExpiresAt}
	if s.opts.SMTP.Addr != "" {
		if link.Mailed = s.mailLink(r.Context(), token, info); link.Mailed {
			return link
		}
		link.MailError = "the mail server has not accepted it; the gateway's log has the cause"
	}
	link.URL = s.linkOrigin(r) + token.path(info.Kind)
	return link
}

// linkOrigin returns the origin for a link shown to the sender of r, or "" if the settings vouch for none.
func (s *Service) linkOrigin(r *http.Request) string {
	host := (&url.URL{Host: r.Host}).Hostname()
	if s.opts.PublicURL == "" && slices.ContainsFunc(s.opts.SharedHosts, func(h string) bool { return strings.EqualFold(h, host) }) {
		return s.origin(r)
	}
	return s.opts.PublicURL
}

// findLink describes a usable link of a kind; "" is any kind.
func (c *call) findLink(token, kind string) (wire.LinkInfo, error) {
	return value[wire.LinkInfo](c.ctx, c.db, `SELECT to_jsonb(i) FROM (
		SELECT CASE WHEN l.user_id IS NULL THEN 'invite' ELSE 'reset' END AS kind, l.email, l.role, l.expires_at,
			t.name AS tenant_name, t.slug AS tenant_slug, c.slug AS cluster_slug, queengate.link_issuer(l) AS issued_by,
			u.tenant_id = t.id OR changes_tenant AS has_account, changes_tenant,
			changes_tenant AND NOT queengate.grant_is_safe(u.id, c.id, l.role) AS needs_new_password,
			p.id IS NOT NULL AS tenant_sso,
			CASE WHEN u.tenant_id = p.tenant_id THEN queengate.needs_sso(u.id) AND NOT queengate.may_change_tenant(u.id) ELSE p.required END AS sso_required
		FROM queengate.valid_link($1, nullif($2, '')) l
		LEFT JOIN queengate.clusters c ON c.id = l.cluster_id LEFT JOIN queengate.tenants t ON t.id = c.tenant_id
		LEFT JOIN queengate.users u ON u.email = l.email
		LEFT JOIN queengate.sso_providers p ON p.tenant_id = coalesce(t.id, CASE WHEN NOT u.is_operator THEN u.tenant_id END),
		LATERAL (SELECT t.id IS NOT NULL AND u.tenant_id IS DISTINCT FROM t.id AND queengate.may_change_tenant(u.id)) m (changes_tenant)) i`,
		Token(token).Hash(), kind)
}

func (c *call) describeLink(in wire.LinkToken) (wire.LinkInfo, error) {
	return c.findLink(in.Token, "")
}

// findInvite refuses an invitation that only the tenant's provider may accept, so that another login does not use it up.
func (c *call) findInvite(token string) (wire.LinkInfo, error) {
	link, err := c.findLink(token, kindInvite)
	if err == nil && link.SSORequired && !link.HasAccount {
		p, err := c.providerOfLink(token)
		return link, cmp.Or(err, c.ssoRequired(p.TenantID))
	}
	return link, err
}

func (c *call) acceptInvite(in wire.InviteAccept) (wire.Me, error) {
	link, err := c.findInvite(in.Token)
	if err != nil {
		return wire.Me{}, err
	}
	if link.NeedsNewPassword {
		err = c.checkNewPassword("new_password", in.NewPassword, link.Email, link.TenantName)
	} else if in.NewPassword != "" {
		err = badField("new_password", "must be left out, because this invitation does not change a password")
	}
	if err != nil {
		return wire.Me{}, err
	}
	var a account
	if link.HasAccount {
		a, err = c.joinAsExistingUser(link.Email, in)
	} else {
		a, err = c.joinAsNewUser(link, in)
	}
	if err != nil {
		return wire.Me{}, err
	}
	return c.startSession(a, methodPassword)
}

func (c *call) joinAsNewUser(link wire.LinkInfo, in wire.InviteAccept) (account, error) {
	if err := checkText("name", in.Name, maxNameLength); in.Name != "" && err != nil {
		return account{}, err
	}
	if err := c.checkNewPassword("password", in.Password, link.Email, in.Name, link.TenantName); err != nil {
		return account{}, err
	}
	// Throttled, because a refusal suggests that the address has an account elsewhere and leaves the link usable.
	var a account
	hash := Token(in.Token).Hash()
	err := c.attempt(hex.EncodeToString(hash), func() (_ bool, err error) {
		a, err = value[account](c.ctx, c.db, `SELECT to_jsonb(queengate.account(queengate.accept_invite($1, NULL, $2, nullif($3, ''))))
			FROM queengate.act_from($4)`, hash, Hash(in.Password), in.Name, c.clientAddr().String())
		return true, err
	})
	return a, err
}

func (c *call) joinAsExistingUser(email string, in wire.InviteAccept) (account, error) {
	a, err := c.verify(wire.Login{Email: email, Password: in.Password, Code: in.Code})
	if errors.Is(err, errWrongPassword) {
		return a, badField("password", "must be the current password of your existing account")
	}
	if err != nil {
		return a, err
	}
	joined := a
	if in.NewPassword != "" {
		if norm.NFC.String(in.NewPassword) == norm.NFC.String(in.Password) {
			return a, badField("new_password", "must differ from the current password")
		}
		if joined.PasswordHash, err = c.HashPassword(c.ctx, in.NewPassword); err != nil {
			return a, err
		}
	}
	return joined, c.execAs(a, `SELECT queengate.accept_invite($1, $2, nullif($3, $4), NULL)`,
		Token(in.Token).Hash(), a.ID, joined.PasswordHash, a.PasswordHash)
}

// resetPassword does not log the user in, so that a link cannot bypass TOTP.
func (c *call) resetPassword(in wire.PasswordReset) (wire.OK, error) {
	link, err := c.findLink(in.Token, kindReset)
	if err != nil {
		return done, err
	}
	if err := c.checkReplacement("password", in.Password, link.Email); err != nil {
		return done, err
	}
	hash, err := c.HashPassword(c.ctx, in.Password)
	if err != nil {
		return done, err
	}
	return c.applied(c.db.exec(c.ctx, `SELECT queengate.reset_password($1, $2) FROM queengate.act_from($3)`,
		Token(in.Token).Hash(), hash, c.clientAddr().String()))
}

// forgotPassword responds before the account is looked up, so neither the response nor its timing depends on it.
func (c *call) forgotPassword(in wire.EmailAddress) (wire.OK, error) {
	if c.opts.SMTP.Addr == "" {
		return done, wire.Errorf(wire.Conflict, "email is not configured; ask an admin for a reset link")
	}
	if err := checkText("email", in.Email, maxEmailLength); err != nil {
		return done, err
	}
	if err := c.throttle(sqlCountAttempt, "reset", in.Email); err != nil {
		return done, err
	}
	select {
	case c.resets <- in.Email:
		return done, nil
	default:
		return done, wire.Errorf(wire.GatewayOverloaded, "too many reset requests; try again")
	}
}

// mailResets serves forgotPassword.
func (s *Service) mailResets(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case email := <-s.resets:
			if err := s.mailReset(ctx, email); err != nil && !errors.Is(err, pgx.ErrNoRows) {
				s.opts.Log.Warn("cannot create a requested reset link", "err", err)
			}
		}
	}
}

// mailReset skips accounts that use only single sign-on: a password would let their users in after the identity provider has
// removed them. Over the limit of emails it issues no link, so the last one that was mailed stays valid.
func (s *Service) mailReset(ctx context.Context, email string) error {
	user, err := value[*string](ctx, s.db, `SELECT CASE WHEN queengate.address_mail_delay($3, email) = '0' THEN id::text END
		FROM queengate.users u WHERE email = queengate.stored_email($1, $2) AND (password_hash IS NOT NULL OR NOT queengate.can_log_in(u))`,
		email, parse.OptionalEmail(email), kindForgot)
	if err != nil || user == nil {
		return err
	}
	token := NewToken()
	info, err := value[wire.LinkInfo](ctx, s.db, `SELECT to_jsonb(queengate.issue_reset($1, $2, $3, NULL, NULL))`, *user, token.Hash(), ResetTTL)
	if err != nil {
		return err
	}
	info.Kind = kindForgot
	return s.queueLink(ctx, token, info)
}
