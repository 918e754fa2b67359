package login

import (
	"crypto/rand"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/text/unicode/norm"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

const (
	kindSignUp = "signup"
	signUpTTL  = time.Hour // as in begin_signup
)

var (
	errNoSignUp       = wire.Errorf(wire.Conflict, "sign-up is turned off; ask for an invitation")
	errTooManySignUps = &wire.Error{Code: wire.RateLimited, Detail: "too many sign-ups; try again later", RetryAfter: 5 * time.Minute}
)

func (c Config) offersSignUp() bool { return len(c.SignUpPlans) > 0 }

// SignUpPlans returns the codes of the plans that sign-up offers. The caller must not change the slice.
func (s *Service) SignUpPlans() []string { return s.opts.SignUpPlans }

// beginSignUp stores a link for an address, and for its identity at the provider if there is one.
func (c *call) beginSignUp(email, provider, subject string) (Token, error) {
	if err := c.throttle(sqlCountAttempt, kindSignUp, email); err != nil {
		return "", err
	}
	if provider == "" { // the link will be mailed
		delay, err := value[time.Duration](c.ctx, c.db, `SELECT queengate.address_mail_delay($1, $2)`, kindSignUp, email)
		if err != nil {
			return "", err
		} else if delay > 0 {
			return "", &wire.Error{Code: wire.RateLimited, Detail: "this address was sent too many links; use one of them, or try again in an hour", RetryAfter: delay}
		}
	}
	token := NewToken()
	stored, err := value[bool](c.ctx, c.db, `SELECT queengate.begin_signup($1, $2, nullif($3, ''), nullif($4, ''))`, token.Hash(), email, provider, subject)
	if err == nil && !stored {
		return "", errTooManySignUps
	}
	return token, err
}

// requestSignUp does the same for every address. Only whoever opens the link learns whether the address has an account.
func (c *call) requestSignUp(in wire.EmailAddress) (wire.OK, error) {
	if !c.opts.offersSignUp() {
		return done, errNoSignUp
	}
	if c.opts.SMTP.Addr == "" {
		return done, wire.Errorf(wire.Conflict, "email is not configured; sign up with single sign-on")
	}
	email, err := parse.Email(in.Email)
	if err != nil {
		return done, badField("email", "is invalid: %v", err)
	}
	token, err := c.beginSignUp(email, "", "")
	if err != nil {
		return done, err
	}
	return done, c.queueLink(c.ctx, token, wire.LinkInfo{Kind: kindSignUp, Email: email, ExpiresAt: time.Now().Add(signUpTTL)})
}

// signUpIdentity returns the page for an identity without a tenant: the sign-up form if possible, or else the login page.
func (c *call) signUpIdentity(who identity, cause error) string {
	email, err := parse.Email(who.email)
	if !c.opts.offersSignUp() || err != nil {
		return c.loginPage("not_provisioned", cause)
	}
	token, err := c.beginSignUp(email, c.sso.id(), who.subject)
	if err != nil {
		return c.loginPage("signup_unavailable", err)
	}
	return token.path(kindSignUp)
}

func (c *call) describeSignUp(in wire.LinkToken) (wire.SignUpLink, error) {
	return c.findSignUp(in.Token, true)
}

// findSignUp describes a usable link. Listing the time zones makes the database read every zone file.
func (c *call) findSignUp(token string, withTimeZones bool) (wire.SignUpLink, error) {
	if !c.opts.offersSignUp() {
		return wire.SignUpLink{}, errNoSignUp
	}
	return value[wire.SignUpLink](c.ctx, c.db, `SELECT jsonb_build_object('email', s.email, 'sso', s.provider IS NOT NULL,
			'has_account', u.id IS NOT NULL AND NOT queengate.may_change_tenant(u.id), 'changes_tenant', queengate.may_change_tenant(u.id),
			'time_zones', CASE WHEN $3 THEN ARRAY(SELECT queengate.time_zones() ORDER BY 1) END,
			'plans', (SELECT jsonb_agg(jsonb_build_object('code', p.code, 'name', p.name, 'price', o.price, 'features', p.features, 'limits',
					(SELECT jsonb_object_agg(key, value) FROM jsonb_each(to_jsonb(p)) WHERE jsonb_typeof(value) IN ('number', 'null')))
					ORDER BY array_position($2, p.code::text))
				FROM queengate.plans p LEFT JOIN queengate.plan_offers o ON o.plan_code = p.code WHERE p.code::text = ANY ($2::text[]) AND p.active))
		FROM queengate.valid_signup($1) s LEFT JOIN queengate.users u ON u.email = queengate.stored_email(s.email)`,
		Token(token).Hash(), c.opts.SignUpPlans, withTimeZones)
}

func (c *call) completeSignUp(in wire.SignUp) (wire.Me, error) {
	link, err := c.findSignUp(in.Token, false)
	if err != nil {
		return wire.Me{}, err
	}
	in.Name = strings.TrimSpace(in.Name)
	switch err := checkText("name", in.Name, maxNameLength); {
	case err != nil:
		return wire.Me{}, err
	case !slices.ContainsFunc(link.Plans, func(p wire.PlanOffer) bool { return p.Code == in.Plan }):
		return wire.Me{}, badField("plan", "must be one of the plans that are offered")
	case link.SSO && in.Password != "":
		return wire.Me{}, badField("password", "must be left out with single sign-on")
	}
	method, passwordHash := methodSSO, (*string)(nil)
	if !link.SSO {
		if err := c.checkNewPassword("password", in.Password, link.Email, in.Name); err != nil {
			return wire.Me{}, err
		}
	}
	// A link stays usable after a refusal, and each try costs a hash and the global write lock.
	if err := c.throttle(sqlCountAttempt, "complete "+kindSignUp, link.Email); err != nil {
		return wire.Me{}, err
	}
	existing, err := c.returningUser(link, in.Code)
	if err != nil {
		return wire.Me{}, err
	}
	if !link.SSO {
		hash, err := c.HashPassword(c.ctx, in.Password)
		if err != nil {
			return wire.Me{}, err
		}
		method, passwordHash = methodPassword, &hash
	}
	a, err := value[*account](c.ctx, c.db, `SELECT CASE WHEN id IS NOT NULL THEN to_jsonb(queengate.account(id)) END
		FROM queengate.complete_signup(
			p_token_hash => $1, p_slug => $2, p_name => $3, p_time_zone => $4, p_plan => $5, p_ready_cells => $6, p_password_hash => $7,
			p_user => $8, p_require_payment => $9, p_terms_url => $10) id`,
		Token(in.Token).Hash(), signUpSlug(in.Name), in.Name, in.TimeZone, in.Plan, c.opts.ReadyCells(c.ctx), passwordHash,
		existing, c.opts.PaymentURL != "", c.opts.TermsURL)
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(e.Code, "22") {
		return wire.Me{}, badField("time_zone", "must be a region and city, such as Europe/Berlin")
	} else if err != nil {
		return wire.Me{}, err
	} else if a == nil {
		return wire.Me{}, errTooManySignUps
	}
	return c.startSession(*a, method)
}

// returningUser returns the account that signs up again, if any. Like a reset link, a sign-up link does not bypass TOTP.
func (c *call) returningUser(link wire.SignUpLink, code string) (*uuid.UUID, error) {
	if !link.ChangesTenant {
		return nil, nil
	}
	a, err := c.db.account(c.ctx, link.Email)
	switch {
	case err != nil || !a.TOTPEnabled:
		return &a.ID, err
	case code == "":
		return nil, &wire.Error{Code: wire.TOTPRequired}
	}
	return &a.ID, c.confirmCode(a, code, errWrongLoginCode)
}

// leave frees the user's address for another tenant.
func (c *call) leave(in wire.Confirmation) (wire.OK, error) {
	me, err := c.me()
	if err != nil {
		return done, err
	}
	if me.TenantSlug == nil || in.Confirm != *me.TenantSlug {
		return done, badField("confirm", "must be the slug of your tenant")
	}
	a := c.session.Account
	return c.applied(c.execAs(a, `SELECT queengate.leave_tenant($1)`, a.ID))
}

var slugWord = regexp.MustCompile(`[a-z0-9]+`)

// signUpSlug adds a random suffix to a name. A slug of one's own choice would reveal which are taken, and could claim a host
// name such as www.
func signUpSlug(name string) string {
	unaccented := strings.Map(func(r rune) rune {
		if r >= 0x300 && r <= 0x36f { // combining accents
			return -1
		}
		return r
	}, norm.NFKD.String(strings.ToLower(name)))
	stem := strings.Join(slugWord.FindAllString(unaccented, -1), "-")
	return strings.TrimLeft(strings.TrimRight(stem[:min(len(stem), 30)], "-")+"-"+strings.ToLower(rand.Text()[:6]), "-")
}
