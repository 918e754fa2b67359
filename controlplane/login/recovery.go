package login

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"strings"
	"unicode"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/wire"
)

const (
	recoveryCodeCount = 10
	// 16 base32 characters are 80 bits, too many to guess from a hash, so a fast one is enough.
	recoveryCodeLength = 16
)

// newRecoveryCodes returns codes as they are shown, and their hashes.
func newRecoveryCodes(user uuid.UUID) (codes []string, hashes [][]byte) {
	for range recoveryCodeCount {
		code := rand.Text()[:recoveryCodeLength]
		codes = append(codes, code[:4]+"-"+code[4:8]+"-"+code[8:12]+"-"+code[12:])
		hashes = append(hashes, hashRecoveryCode(user, code))
	}
	return codes, hashes
}

func hashRecoveryCode(user uuid.UUID, code string) []byte {
	hash := sha256.Sum256(append(user[:], code...))
	return hash[:]
}

// lookalikes maps the digits that base32 lacks to the letters that they are mistaken for on paper.
var lookalikes = strings.NewReplacer("0", "O", "1", "I", "8", "B")

// parseRecoveryCode ignores case, hyphens and white space. It reports false for text of another length, such as a TOTP code.
func parseRecoveryCode(typed string) (string, bool) {
	code := strings.Join(strings.FieldsFunc(typed, func(r rune) bool { return r == '-' || unicode.IsSpace(r) }), "")
	return lookalikes.Replace(strings.ToUpper(code)), len(code) == recoveryCodeLength
}

// checkedRecoveryCode is a code that a request has presented. It is deleted together with the request's change, so a refused request
// leaves it unused.
type checkedRecoveryCode struct {
	hash  []byte
	wrong error // returned if a concurrent request has used the code meanwhile
}

// checkRecoveryCode accepts an unused code, which the next execAs uses up. It does not need the TOTP secret, so it also works after
// the storage key was lost.
func (c *call) checkRecoveryCode(a account, code string, wrong error) error {
	hash := hashRecoveryCode(a.ID, code)
	unused, err := value[bool](c.ctx, c.db,
		`SELECT EXISTS (SELECT FROM queengate.recovery_codes WHERE user_id = $1 AND hash = $2)`, a.ID, hash)
	if err != nil {
		return err
	}
	if !unused {
		c.recordFailure(a, wrongRecoveryCode)
		return wrong
	}
	c.secondFactor, c.recoveryCode = factorRecovery, &checkedRecoveryCode{hash, wrong}
	return nil
}

// use deletes the code. It does nothing if r is nil.
func (r *checkedRecoveryCode) use(ctx context.Context, tx pgx.Tx, user uuid.UUID) error {
	if r == nil {
		return nil
	}
	var used bool
	if err := tx.QueryRow(ctx, `SELECT queengate.use_recovery_code($1, $2)`, user, r.hash).Scan(&used); err != nil || used {
		return err
	}
	return r.wrong
}

func (c *call) replaceRecoveryCodes(in wire.RecoveryCodesReplace) (out wire.RecoveryCodes, err error) {
	a := c.session.Account
	if !a.TOTPEnabled {
		return out, wire.Errorf(wire.Conflict, "turn on two-factor authentication first")
	}
	if err := c.confirmBothFactors(in.Password, in.Code); err != nil {
		return out, err
	}
	codes, hashes := newRecoveryCodes(a.ID)
	return wire.RecoveryCodes{OK: true, Codes: codes}, c.execAs(a, `SELECT queengate.set_recovery_codes($1, $2)`, a.ID, hashes)
}
