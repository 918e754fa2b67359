package login

import (
	"context"
	"errors"
	"slices"

	"github.com/queengate/queengate/internal/settings/parse"
)

// converter brings the accounts that an earlier release, SQL or an older storage key has stored into today's form.
type converter struct {
	*Service
	// Only the first pass moves secrets to the first storage key. Otherwise gateways would undo each other's work during a
	// key rotation. It is also the only one that logs what it cannot convert.
	firstPassDone bool
}

func (c *converter) convert(ctx context.Context) error {
	err := errors.Join(c.encryptSecrets(ctx), c.encryptClientSecrets(ctx), c.normalizeEmails(ctx))
	c.firstPassDone = c.firstPassDone || err == nil
	return err
}

func (c *converter) encryptSecrets(ctx context.Context) error {
	accounts, err := value[[]account](ctx, c.db, `SELECT jsonb_agg(u) FROM (SELECT id, totp_secret, totp_encrypted FROM queengate.users
		WHERE totp_secret IS NOT NULL OR totp_encrypted IS NOT NULL AND NOT $1) u`, c.firstPassDone)
	if err != nil {
		return err
	}
	unreadable := 0
	for _, a := range accounts {
		stored, secret := a.TOTPSecret, a.TOTPSecret
		if stored == "" {
			var key int
			if secret, key, err = c.decryptTOTP(a); err != nil {
				unreadable++
			}
			if stored = a.TOTPEncrypted; err != nil || key == 0 {
				continue
			}
		}
		if err := c.db.exec(ctx, `SELECT queengate.encrypt_totp($1, $2, $3)`, a.ID, stored, c.encryptTOTP(a.ID, secret)); err != nil {
			return err
		}
	}
	if unreadable > 0 {
		c.opts.Log.Error("cannot decrypt TOTP secrets, so their users cannot log in; check acme.storage_keys", "users", unreadable)
	}
	return nil
}

// encryptClientSecrets moves the secrets of tenants' providers to the first storage key.
func (c *converter) encryptClientSecrets(ctx context.Context) error {
	if c.firstPassDone {
		return nil
	}
	providers, err := value[[]tenantProvider](ctx, c.db, `SELECT jsonb_agg(p) FROM (`+selectProviders+`) p`)
	for _, p := range providers {
		secret, key, unreadable := c.secretKeys.Decrypt(p.TenantID.String(), p.Secret)
		if unreadable != nil {
			c.opts.Log.Error("cannot decrypt a client secret, so the tenant's single sign-on fails; check acme.storage_keys", "tenant", p.TenantID)
		} else if key > 0 && err == nil {
			err = c.db.exec(ctx, `SELECT queengate.encrypt_sso_secret($1, $2, $3)`, p.TenantID, p.Secret, c.secretKeys.Encrypt(p.TenantID.String(), secret))
		}
	}
	return err
}

// normalizeEmails rewrites addresses to the form of parse.Email. It reports accounts that would merge, and leaves them.
func (c *converter) normalizeEmails(ctx context.Context) error {
	// An ASCII address is stored in lower case, so it can differ only by a trailing dot.
	stored, err := value[[]string](ctx, c.db, `SELECT array_agg(email::text)
		FROM (SELECT email FROM queengate.users UNION SELECT email FROM queengate.login_links) e
		WHERE octet_length(email) > length(email) OR email LIKE '%.'`)
	if err != nil {
		return err
	}
	spellings := map[string][]string{}
	for _, old := range stored {
		if email, err := parse.Email(old); err == nil && email != old {
			spellings[email] = append(spellings[email], old)
		}
	}
	for email, old := range spellings {
		if err := c.normalizeEmail(ctx, email, old); err != nil {
			return err
		}
	}
	return nil
}

func (c *converter) normalizeEmail(ctx context.Context, email string, old []string) error {
	all := slices.Concat(old, []string{email})
	ids, err := value[[]string](ctx, c.db, `SELECT array_agg(id::text) FROM queengate.users WHERE email = ANY ($1::text[])`, all)
	switch {
	case err != nil:
		return err
	case len(ids) < 2:
		return c.db.exec(ctx, `SELECT queengate.rewrite_email(old, $2) FROM unnest($1::text[]) old`, old, email)
	case !c.firstPassDone:
		c.opts.Log.Warn("several accounts have spellings of one email address; delete all but one", "users", ids)
	}
	return c.db.exec(ctx, `SELECT queengate.report_email_conflict($1)`, all)
}
