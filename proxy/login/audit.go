package login

import "context"

// Second factors, as the audit log names them.
const (
	factorTOTP     = "totp"
	factorRecovery = "recovery_code"
)

// Why a login failed, as the audit log says it.
const (
	wrongPassword     = "wrong_password"
	wrongTOTP         = "wrong_totp"
	wrongRecoveryCode = "wrong_recovery_code"
	ssoFailed         = "sso_failed"  // the provider confirmed no identity
	ssoRefused        = "sso_refused" // its identity opens no account
)

// recordFailure audits a failed login, even if the client has hung up. a has no ID if there is no such account. The response must not
// depend on the result.
func (c *call) recordFailure(a account, reason string) {
	err := c.db.exec(context.WithoutCancel(c.ctx), `SELECT queengate.record_login_failure($1, $2, $3)`, a.ID, reason, c.clientAddr().String())
	if err != nil {
		c.opts.Log.Warn("cannot record a failed login in the audit log", "user", a.ID, "reason", reason, "client", c.clientAddr(), "err", err)
	}
}

// execAs is store.execAs with the request's client as the audited address.
func (c *call) execAs(a account, sql string, args ...any) error {
	return c.db.execAs(c.ctx, a, c.clientAddr().String(), sql, args...)
}
