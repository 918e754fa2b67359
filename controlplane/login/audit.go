package login

import (
	"context"

	"github.com/jackc/pgx/v5"
)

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

// execAs runs a statement through store.actAs, with the request's client as the audited address. The same transaction uses up the
// request's recovery code, if any.
func (c *call) execAs(a account, sql string, args ...any) error {
	err := c.db.actAs(c.ctx, a, c.clientAddr().String(), func(ctx context.Context, tx pgx.Tx) error {
		if err := c.recoveryCode.use(ctx, tx, a.ID); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, sql, args...)
		return err
	})
	if err == nil {
		c.recoveryCode = nil
	}
	return err
}
