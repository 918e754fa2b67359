package login

import (
	"crypto/rand"
	"crypto/sha256"
	"strings"
	"unicode"

	"github.com/google/uuid"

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

// useRecoveryCode does not need the TOTP secret, so it also works after the storage key was lost.
func (c *call) useRecoveryCode(a account, code string, wrong error) error {
	used, err := value[bool](c.ctx, c.db, `SELECT queengate.use_recovery_code($1, $2) FROM queengate.act_from($3)`,
		a.ID, hashRecoveryCode(a.ID, code), c.clientAddr().String())
	if err == nil && !used {
		c.recordFailure(a, wrongRecoveryCode)
		return wrong
	}
	c.secondFactor = factorRecovery
	return err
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
