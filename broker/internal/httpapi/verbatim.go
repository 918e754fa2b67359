package httpapi

import (
	"fmt"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"
)

// Raw is a stored payload in a response of JSONVerbatim, and null when it is nil. It need not be a single JSON value:
// the members that hold a message's headers may follow the payload.
type Raw []byte

// Optional is a string that is null on the wire when it is empty.
type Optional string

// MarshalJSON implements json.Marshaler.
func (s Optional) MarshalJSON() ([]byte, error) { return AppendOptional(nil, string(s)), nil }

// unescaped follows encoding/json, but escapes only what JSON requires.
var unescaped = json.JoinOptions(jsonv1.DefaultOptionsV1(), jsontext.EscapeForHTML(false), jsontext.EscapeForJS(false))

// JSONVerbatim responds 200 with v. Unlike JSON, it copies each Raw byte for byte, and does not escape HTML.
func (x *Exchange) JSONVerbatim(v any) error {
	// Encoders validate and compact raw JSON. So v is encoded with a null for each payload, which is replaced afterwards.
	type placeholder struct {
		end     int
		payload Raw
	}
	var placeholders []placeholder
	size := 0
	writeNull := json.MarshalToFunc(func(e *jsontext.Encoder, payload Raw) error {
		err := e.WriteToken(jsontext.Null)
		placeholders = append(placeholders, placeholder{int(e.OutputOffset()), payload})
		size += len(payload)
		return err
	})
	text, err := json.Marshal(v, unescaped, json.WithMarshalers(writeNull))
	if err != nil {
		return fmt.Errorf("encode response of %s: %w", x.Route.Pattern, err)
	}
	x.ReplySized(size+len(text), func(dst []byte) []byte {
		from := 0
		for _, p := range placeholders {
			dst = append(dst, text[from:p.end-len("null")]...)
			dst = AppendJSON(dst, p.payload)
			from = p.end
		}
		return append(dst, text[from:]...)
	})
	return nil
}

// FailWith returns err, and makes its body start with the members of a struct.
func (x *Exchange) FailWith(members any, err error) error {
	object, encodeErr := json.Marshal(members, unescaped)
	if encodeErr != nil {
		return fmt.Errorf("encode error of %s: %w", x.Route.Pattern, encodeErr)
	}
	x.ErrorPrefix = append(object[1:len(object)-1], ',')
	return err
}
