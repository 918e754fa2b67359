package httpapi

import (
	"strings"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/wire"
)

// These texts replace an error if the broker lacks a key.
const (
	errorNotStored  = "(not stored: the broker had no encryption key)"
	errorUnreadable = "(this error cannot be decrypted)"
)

// StoredError returns a job's error text as the database may hold it. Every such text from a request must pass through it.
// Without a key the text is dropped, because refusing the ack would repeat the job.
func (x *Exchange) StoredError(text string) (string, error) {
	if text == "" {
		return "", nil
	}
	text = seal.PlainText(text)
	seals, err := x.resources.SealsValues(x.Caller.Tenant)
	if err != nil || !seals {
		return text, err
	}
	text = strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\x00", "\uFFFD") // as in a stored plaintext, so that filters agree
	if sealed, err := seal.SealError(x.resources.Keys, x.Caller.Tenant, text); err == nil {
		return sealed, nil
	}
	return errorNotStored, nil
}

// ErrorText returns a job's stored error text as the caller may see it. Every response must pass such texts through it.
func (x *Exchange) ErrorText(stored string) string {
	if x.Caller.WithholdPayloads && stored != "" {
		return wire.ErrorWithheld
	}
	text, err := seal.OpenText(x.resources.Keys, x.Caller.Tenant, stored)
	if err != nil {
		return errorUnreadable
	}
	return text
}

// StoredData returns the data of a trace event as the database may hold it. It can fail with seal.ErrNoKey.
func (x *Exchange) StoredData(data []byte) ([]byte, error) {
	seals, err := x.resources.SealsValues(x.Caller.Tenant)
	if err != nil || !seals {
		return data, err
	}
	sealed, err := seal.SealText(x.resources.Keys, x.Caller.Tenant, string(data))
	return []byte(sealed), err
}

// OpenData reverses StoredData. It fails as seal.Ring.Open does.
func (x *Exchange) OpenData(stored []byte) ([]byte, error) {
	data, err := seal.OpenText(x.resources.Keys, x.Caller.Tenant, string(stored))
	return []byte(data), err
}

// OptionalErrorText is ErrorText for a text that may be nil.
func (x *Exchange) OptionalErrorText(text *string) *string {
	if text == nil {
		return nil
	}
	return new(x.ErrorText(*text))
}

// CheckErrorFilter refuses a filter by error text to a caller that may not see those texts, because its matches would reveal them.
func (x *Exchange) CheckErrorFilter(filter string) error {
	if x.Caller.WithholdPayloads && filter != "" {
		return wire.Errorf(wire.Forbidden, "filtering by error or signature needs the scope consume or read:payload")
	}
	return nil
}
