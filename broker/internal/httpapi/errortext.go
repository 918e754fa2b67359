package httpapi

import "github.com/queengate/queengate/wire"

// ErrorText returns a job's error text as the caller may see it. Every response must pass such texts through it.
func (x *Exchange) ErrorText(text string) string {
	if x.Caller.WithholdPayloads && text != "" {
		return wire.ErrorWithheld
	}
	return text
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
