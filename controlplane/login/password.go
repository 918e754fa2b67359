package login

import (
	"cmp"
	"errors"
	"strconv"
	"strings"

	"github.com/queengate/queengate/controlplane/guessable"
	"github.com/queengate/queengate/wire"
)

const maxEmailLength = 254

var errWrongPassword = wire.Errorf(wire.Unauthorized, "wrong email address or password")

func (c *call) options() (wire.LoginOptions, error) {
	return wire.LoginOptions{
		SSO: c.opts.OIDC.Issuer != "", SSOName: cmp.Or(c.opts.OIDC.Name, "single sign-on"),
		Mail: c.opts.SMTP.Addr != "", MinPasswordLength: minPasswordLength, SignUp: c.opts.offersSignUp(),
		SupportURL: c.opts.SupportURL, TermsURL: c.opts.TermsURL, Payment: c.opts.PaymentURL != "", TenantSSO: c.opts.PublicURL != "",
	}, nil
}

func (c *call) login(in wire.Login) (wire.Me, error) {
	if err := checkText("email", in.Email, maxEmailLength); err != nil {
		return wire.Me{}, err
	}
	if in.Password == "" {
		return wire.Me{}, badField("password", "is required")
	}
	a, err := c.verify(in)
	if err != nil && in.Code == "" && wire.AsError(err).Code == wire.TOTPRequired { // do not ask for a code that cannot help
		err = cmp.Or(c.refuseIfSSORequired(a), err)
	}
	if err != nil {
		return wire.Me{}, err
	}
	me, err := c.startSession(a, methodPassword)
	if errors.Is(err, errCredentialsChanged) { // for example, a parallel login has upgraded the hash
		return c.login(in)
	}
	return me, err
}

// verify checks all credentials of an account, and upgrades a bcrypt hash to argon2id.
func (c *call) verify(in wire.Login) (a account, err error) {
	err = c.attempt(in.Email, func() (complete bool, err error) {
		if a, err = c.db.account(c.ctx, in.Email); err != nil {
			return false, err
		}
		if !PasswordMatches(a.PasswordHash, in.Password) {
			c.recordFailure(a, wrongPassword)
			return false, errWrongPassword
		}
		if old := a.PasswordHash; !strings.HasPrefix(old, "$argon2id$") {
			a.PasswordHash = Hash(in.Password)
			if err := c.db.exec(c.ctx, `SELECT queengate.rehash_password($1, $2, $3)`, a.ID, old, a.PasswordHash); err != nil {
				return false, err
			}
		}
		if a.TOTPEnabled && in.Code != "" {
			return true, c.useCode(a, in.Code, errWrongLoginCode)
		}
		return !a.TOTPEnabled, nil
	})
	if err == nil && a.TOTPEnabled && in.Code == "" {
		err = &wire.Error{Code: wire.TOTPRequired}
	}
	return a, err
}

// confirmPassword checks the logged-in user's password before a sensitive change.
func (c *call) confirmPassword(field, password string) error {
	a := c.session.Account
	if a.PasswordHash == "" {
		return wire.Errorf(wire.Conflict, "this account uses single sign-on and has no password")
	}
	return c.attempt(a.Email, func() (bool, error) {
		if !PasswordMatches(a.PasswordHash, password) {
			c.recordFailure(a, wrongPassword)
			return false, badField(field, "is wrong")
		}
		return !a.TOTPEnabled, nil
	})
}

// checkNewPassword applies CheckPassword, and warns of a guessable password. It refuses one if the client asks for strict handling
// (RFC 7240), as the dashboard does. names are the user's address, name and organization.
func (c *call) checkNewPassword(field, password string, names ...string) error {
	if err := CheckPassword(field, password); err != nil {
		return err
	}
	return c.hasher.do(c.ctx, func() error {
		problem := guessable.Problem(password, names...)
		if problem == "" {
			return nil
		}
		if strings.Contains(strings.Join(c.r.Header.Values("Prefer"), ","), "handling=strict") {
			return badField(field, "%s", problem)
		}
		c.w.Header().Set(wire.HeaderWarning, strconv.Quote(field+" "+problem))
		return nil
	})
}

// checkReplacement is checkNewPassword for a caller who has access to an existing account, and so may learn its names.
func (c *call) checkReplacement(field, password, email string) error {
	names, err := value[[]string](c.ctx, c.db, `SELECT ARRAY(SELECT concat_ws(' ', u.name, t.name)
		FROM queengate.users u LEFT JOIN queengate.tenants t ON t.id = u.tenant_id WHERE u.email = $1::text)`, email)
	if err != nil {
		return err
	}
	return c.checkNewPassword(field, password, append(names, email)...)
}

func (c *call) changePassword(in wire.PasswordChange) (wire.OK, error) {
	if err := c.checkReplacement("new_password", in.NewPassword, c.session.Account.Email); err != nil {
		return done, err
	}
	if err := c.confirmPassword("current_password", in.CurrentPassword); err != nil {
		return done, err
	}
	hash, err := c.HashPassword(c.ctx, in.NewPassword)
	if err != nil {
		return done, err
	}
	// password_exposed_to stays: knowing the old password does not prove who owns the email address.
	a := c.session.Account
	return c.applied(c.execAs(a, `SELECT queengate.set_password(id, $2, password_exposed_to, $3) FROM queengate.account($1)`,
		a.ID, hash, c.session.ID))
}
