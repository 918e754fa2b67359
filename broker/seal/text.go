package seal

import (
	"encoding/base64"
	"strconv"
	"strings"

	"github.com/google/uuid"
)

// An encrypted text is textMark, then envelopes in base64 that commas separate, and then perhaps a space and plaintext. Each envelope
// is bound to the tenant and to its position, but to no row, because SQL copies an error from one table to another.
const textMark = "\x03encrypted:"

const (
	// An error is sealed in parts of partLength characters, so that queen.cut_text can shorten it without a key.
	partLength = 256
	// maxErrorParts hold the 4,096 characters that a dead letter keeps.
	maxErrorParts = 16
)

// IsText reports whether a stored text is encrypted. JSON never starts with the mark, and PlainText removes it from other texts.
func IsText(stored string) bool { return strings.HasPrefix(stored, textMark) }

// PlainText returns a client's text as it can be stored without encryption.
func PlainText(text string) string {
	if IsText(text) {
		return "\uFFFD" + text[1:]
	}
	return text
}

// PartID returns what the envelope at a position of a text is bound to.
func PartID(position int) string { return "text " + strconv.Itoa(position) }

// SealText encrypts a whole text of the tenant. The only error is ErrNoKey.
func SealText(r *Ring, tenant uuid.UUID, text string) (string, error) {
	return r.sealParts(tenant, []string{text})
}

// SealError is SealText for the first 4,096 characters of an error, which must be valid UTF-8. The result can be shortened.
func SealError(r *Ring, tenant uuid.UUID, text string) (string, error) {
	var parts []string
	start, characters := 0, 0
	for i := range text {
		if characters == partLength*maxErrorParts {
			text = text[:i]
			break
		}
		if characters > 0 && characters%partLength == 0 {
			parts = append(parts, text[start:i])
			start = i
		}
		characters++
	}
	return r.sealParts(tenant, append(parts, text[start:]))
}

func (r *Ring) sealParts(tenant uuid.UUID, parts []string) (_ string, err error) {
	envelopes := make([][]byte, len(parts))
	for i, part := range parts {
		if envelopes[i], err = r.Seal(nil, &Place{Tenant: tenant}, PartID(i), []byte(part)); err != nil {
			return "", err
		}
	}
	return JoinText(envelopes, ""), nil
}

// OpenText returns the plaintext of a stored text, encrypted or not. It fails as Open does.
func OpenText(r *Ring, tenant uuid.UUID, stored string) (_ string, err error) {
	if !IsText(stored) {
		return stored, nil
	}
	envelopes, rest := SplitText(stored)
	var text []byte
	for i, envelope := range envelopes {
		if text, err = r.Open(text, &Place{Tenant: tenant}, PartID(i), envelope); err != nil {
			return "", err
		}
	}
	return string(text) + rest, nil
}

// CutError returns the parts of an encrypted error that hold its first n characters.
func CutError(stored string, n int) string {
	envelopes, _ := SplitText(stored)
	return JoinText(envelopes[:min(len(envelopes), (n+partLength-1)/partLength)], "")
}

// SplitText returns the envelopes of an encrypted text, at least one, and the plaintext that follows them.
func SplitText(stored string) (envelopes [][]byte, rest string) {
	body := strings.TrimPrefix(stored, textMark)
	if i := strings.IndexByte(body, ' '); i >= 0 {
		body, rest = body[:i], body[i:]
	}
	for part := range strings.SplitSeq(body, ",") {
		envelope, _ := base64.StdEncoding.DecodeString(part) // a damaged one does not open
		envelopes = append(envelopes, envelope)
	}
	return envelopes, rest
}

// JoinText reverses SplitText.
func JoinText(envelopes [][]byte, rest string) string {
	parts := make([]string, len(envelopes))
	for i, envelope := range envelopes {
		parts[i] = base64.StdEncoding.EncodeToString(envelope)
	}
	return textMark + strings.Join(parts, ",") + rest
}
