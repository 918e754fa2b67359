package login

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"image/png"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/pquerna/otp/hotp"
	"github.com/pquerna/otp/totp"

	"github.com/queengate/queengate/wire"
)

const (
	totpPeriod = 30 // seconds
	qrPixels   = 256
)

var (
	errWrongLoginCode = wire.Errorf(wire.TOTPRequired, "the code is wrong or was already used")
	errWrongCodeField = badField("code", "is wrong or was already used")
)

// encryptTOTP returns a user's secret as it is stored.
func (s *Service) encryptTOTP(user uuid.UUID, secret string) string {
	return base64.StdEncoding.EncodeToString(s.totpKeys.Encrypt(user.String(), []byte(secret)))
}

// decryptTOTP also returns the index of the storage key that matched.
func (s *Service) decryptTOTP(a account) (secret string, key int, err error) {
	stored, err := base64.StdEncoding.DecodeString(a.TOTPEncrypted)
	if err != nil {
		return "", 0, fmt.Errorf("%s: %w", a.ID, err)
	}
	plain, key, err := s.totpKeys.Decrypt(a.ID.String(), stored)
	return string(plain), key, err
}

// totpSecret returns "" for an account without one.
func (s *Service) totpSecret(a account) (string, error) {
	if a.TOTPEncrypted == "" {
		return a.TOTPSecret, nil
	}
	secret, _, err := s.decryptTOTP(a)
	if err != nil {
		return "", wire.Errorf(wire.EncryptionKeyMissing,
			"cannot decrypt your two-factor secret; ask an operator to restore the storage key or to reset your TOTP").Because(err)
	}
	return secret, nil
}

// useCode accepts a recovery code, or a code of the current or an adjacent time step, once. Otherwise it returns wrong.
func (c *call) useCode(a account, code string, wrong error) error {
	if recovery, ok := parseRecoveryCode(code); ok {
		return c.checkRecoveryCode(a, recovery, wrong)
	}
	secret, err := c.totpSecret(a)
	if err != nil {
		return err
	}
	now := time.Now().Unix() / totpPeriod
	for step := now + 1; step >= now-1 && secret != ""; step-- {
		if !hotp.Validate(strings.ReplaceAll(code, " ", ""), uint64(step), secret) {
			continue
		}
		if unused, err := value[bool](c.ctx, c.db, `SELECT queengate.use_totp_step($1, $2)`, a.ID, step); err != nil || unused {
			c.secondFactor = factorTOTP
			return err
		}
	}
	if a.TOTPEnabled { // otherwise the user is still setting it up
		c.recordFailure(a, wrongTOTP)
	}
	return wrong
}

// confirmCode is useCode under the login throttle.
func (c *call) confirmCode(a account, code string, wrong error) error {
	return c.attempt(a.Email, func() (bool, error) { return false, c.useCode(a, code, wrong) })
}

// confirmIdentity guards changes to the second factor. A fresh login replaces the password if the account has none, or the
// session came through the tenant's provider.
func (c *call) confirmIdentity(password string) error {
	if (c.session.Account.PasswordHash == "" || c.session.SSOIdentity.Valid) && password == "" {
		return c.session.requireFresh()
	}
	return c.confirmPassword("password", password)
}

// confirmBothFactors guards changes to a second factor that is on. A login with a recovery code can take the place of the code.
func (c *call) confirmBothFactors(password, code string) error {
	if err := c.confirmIdentity(password); err != nil {
		return err
	}
	if code == "" {
		if replaced, err := value[bool](c.ctx, c.db, `SELECT queengate.login_replaces_code($1, $2)`, c.session.ID, freshLoginAge); err != nil || replaced {
			return err
		}
	}
	return c.confirmCode(c.session.Account, code, errWrongCodeField)
}

func (c *call) setupTOTP(in wire.TOTPSetup) (out wire.TOTPSecret, err error) {
	if err := c.confirmIdentity(in.Password); err != nil {
		return out, err
	}
	a := c.session.Account
	key, err := totp.Generate(totp.GenerateOpts{Issuer: "Queengate", AccountName: a.Email, Period: totpPeriod})
	if err != nil {
		return out, fmt.Errorf("generate a TOTP secret: %w", err)
	}
	var qr bytes.Buffer
	image, err := key.Image(qrPixels, qrPixels)
	if err == nil {
		err = png.Encode(&qr, image)
	}
	if err != nil {
		return out, fmt.Errorf("draw a QR code: %w", err)
	}
	out = wire.TOTPSecret{Secret: key.Secret(), URI: key.URL(), QRCode: "data:image/png;base64," + base64.StdEncoding.EncodeToString(qr.Bytes())}
	return out, c.execAs(a, `SELECT queengate.prepare_totp($1, $2)`, a.ID, c.encryptTOTP(a.ID, key.Secret()))
}

func (c *call) enableTOTP(in wire.TOTPCode) (wire.RecoveryCodes, error) {
	a, out := c.session.Account, wire.RecoveryCodes{OK: true}
	if a.TOTPSecret == "" && a.TOTPEncrypted == "" {
		return out, wire.Errorf(wire.Conflict, "create a secret with /auth/totp/setup first")
	}
	// Replacing the recovery codes of an account that has TOTP takes the password too.
	if err := c.confirmCode(a, in.Code, errWrongCodeField); err != nil || a.TOTPEnabled {
		return out, err
	}
	var hashes [][]byte
	out.Codes, hashes = newRecoveryCodes(a.ID)
	_, err := c.applied(c.execAs(a, `SELECT queengate.enable_totp($1, $2), queengate.set_recovery_codes($1, $3)`, a.ID, c.session.ID, hashes))
	return out, err
}

func (c *call) disableTOTP(in wire.TOTPDisable) (wire.OK, error) {
	a := c.session.Account
	if err := c.confirmBothFactors(in.Password, in.Code); err != nil {
		return done, err
	}
	return c.applied(c.execAs(a, `SELECT queengate.disable_totp($1)`, a.ID))
}
