package control

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/validation"
	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

const (
	maxBodyBytes = 256 << 10
	maxBodyDepth = 16

	timeRule  = "an RFC 3339 time, such as 2030-01-31T12:00:00Z"
	slugRule  = "1 to 63 lower-case letters, digits or inner hyphens"
	labelRule = "1 to 200 characters without control characters"
)

var slugPattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// newSchemas returns the JSON schemas of the routes' bodies, with our own string formats spelled out as patterns.
func newSchemas(routes []route) huma.Registry {
	registry := huma.NewMapRegistry("#/components/schemas/", huma.DefaultSchemaNamer)
	for _, rt := range routes {
		if rt.handler.in != emptyBody {
			registry.Schema(rt.handler.in, true, "")
		}
		registry.Schema(rt.handler.out, true, "")
	}
	for _, schema := range registry.Map() {
		for _, p := range schema.Properties {
			switch p.Format {
			case "slug":
				p.Pattern, p.PatternDescription = slugPattern.String(), slugRule
			case "label":
				p.Pattern, p.PatternDescription = `^[^\x00-\x1f\x7f-\x9f]{1,200}$`, labelRule
			case "audience":
				*p = huma.Schema{Description: p.Description, OneOf: audienceForms()}
			}
			p.Nullable = p.Nullable && p.Type != huma.TypeArray // we encode a nil slice as []
			p.PrecomputeMessages()
		}
	}
	return registry
}

// audienceForms describes a string and a list of strings. checkAudience has their bounds, so that its error can name them.
func audienceForms() []*huma.Schema {
	text := &huma.Schema{Type: huma.TypeString}
	return []*huma.Schema{text, {Type: huma.TypeArray, Items: text}}
}

// storable reports whether PostgreSQL accepts s as text.
func storable(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }

func (c *call) readQuery() (err error) {
	if c.query, err = url.ParseQuery(c.r.URL.RawQuery); err != nil {
		return badField("", "malformed query string: %v", err)
	}
	for name, values := range c.query {
		switch {
		case !slices.Contains(c.route.query, name):
			return badField(name, "unknown query parameter; this route accepts [%s]", strings.Join(c.route.query, ", "))
		case len(values) > 1:
			return badField(name, "given more than once")
		case !storable(values[0]):
			return badField(name, "expected UTF-8 text without NUL")
		}
	}
	return nil
}

// checkChoice refuses a query parameter that is set to none of the choices.
func (c *call) checkChoice(name string, choices ...string) error {
	if v := c.query.Get(name); v != "" && !slices.Contains(choices, v) {
		return badField(name, "expected one of %s", strings.Join(choices, ", "))
	}
	return nil
}

// readBody decodes the body strictly into c.input and validates it against its schema.
func (c *call) readBody() error {
	body, err := io.ReadAll(io.LimitReader(c.r.Body, maxBodyBytes+1))
	if err != nil {
		return badField("", "cannot read the request body")
	}
	if len(body) > maxBodyBytes {
		return wire.Errorf(wire.PayloadTooLarge, "the request body is larger than %d KiB", maxBodyBytes>>10)
	}
	t := c.route.handler.in
	if len(bytes.TrimSpace(body)) == 0 && t.Kind() == reflect.Struct {
		body = []byte("{}") // not for maps, where a forgotten body would clear everything
	}
	in, generic := reflect.New(t), map[string]any{}
	if err := checkTokens(body, c.route.status != http.StatusCreated && t.Kind() == reflect.Struct); err != nil {
		return err
	}
	for _, target := range []any{in.Interface(), &generic} {
		if err := json.Unmarshal(body, target, json.RejectUnknownMembers(true), wholeNumbers); err != nil {
			return decodeError(err)
		}
	}
	if c.input, c.members = in.Elem().Interface(), generic; t == emptyBody {
		return nil
	}
	var result huma.ValidateResult
	huma.Validate(c.api.schemas, c.api.schemas.Schema(t, true, ""), huma.NewPathBuffer(nil, 0), huma.ModeWriteToServer, generic, &result)
	if len(result.Errors) == 0 {
		return nil
	}
	detail := result.Errors[0].(*huma.ErrorDetail)
	var missing string
	if _, err := fmt.Sscanf(detail.Message, validation.MsgExpectedRequiredProperty, &missing); err == nil {
		return badField(joinField(detail.Location, missing), "required")
	}
	return badField(detail.Location, "%s", detail.Message)
}

// wholeNumbers reads 86400.0 and 8.64e4 into integer fields, since Python and others write whole numbers that way.
var wholeNumbers = json.WithUnmarshalers(json.JoinUnmarshalers(json.UnmarshalFunc(readWhole[int]), json.UnmarshalFunc(readWhole[int64])))

func readWhole[N int | int64](text []byte, into *N) error {
	if string(text) == "null" {
		return nil
	}
	n := wire.ParseDecimal(text)
	if n == nil || !n.IsInt() || !n.Num().IsInt64() {
		return strconv.ErrSyntax // decodeError describes it
	}
	*into = N(n.Num().Int64())
	return nil
}

// checkTokens refuses valid JSON that decoding would misread or that the database cannot store. A null field decodes
// like an absent one, which is right for a new resource but would silently ignore an attempt to clear a value.
func checkTokens(body []byte, refuseNull bool) error {
	for d := jsontext.NewDecoder(bytes.NewReader(body)); ; {
		token, err := d.ReadToken()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return decodeError(err)
		case d.StackDepth() > maxBodyDepth:
			return badField(fieldAt(d.StackPointer()), "nested too deeply")
		case token.Kind() == '"' && !storable(token.String()):
			return badField(fieldAt(d.StackPointer()), "must not contain NUL")
		case token.Kind() == 'n' && refuseNull && d.StackDepth() == 1:
			return badField(fieldAt(d.StackPointer()), "must not be null; give a value or leave the field out")
		}
	}
}

func decodeError(err error) error {
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		if errors.Is(err, json.ErrUnknownName) {
			return badField(fieldAt(e.JSONPointer), "unknown or read-only field")
		}
		return badField(fieldAt(e.JSONPointer), "expected %s", describeType(e.GoType))
	}
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		if errors.Is(err, jsontext.ErrDuplicateName) {
			return badField(fieldAt(e.JSONPointer), "is given more than once; keep only one")
		}
		return badField(fieldAt(e.JSONPointer), "invalid JSON at byte %d: %v", e.ByteOffset, e.Err)
	}
	return badField("", "expected a JSON object as the request body")
}

func describeType(t reflect.Type) string {
	switch {
	case t != nil && t.Kind() == reflect.Pointer:
		return describeType(t.Elem())
	case t == reflect.TypeFor[time.Time]():
		return timeRule
	case t == reflect.TypeFor[uuid.UUID]():
		return "a UUID"
	case t == nil:
		return "a different value"
	}
	return cmp.Or(map[reflect.Kind]string{
		reflect.String: "a string", reflect.Bool: "true or false", reflect.Float64: "a number",
		reflect.Int: "a whole number", reflect.Int64: "a whole number", reflect.Slice: "an array",
	}[t.Kind()], "a JSON object")
}

// fieldAt writes a JSON pointer as a field name, such as rules[0].roles.
func fieldAt(p jsontext.Pointer) (field string) {
	for token := range p.Tokens() {
		if _, err := strconv.Atoi(token); err == nil {
			field += "[" + token + "]"
		} else {
			field = joinField(field, token)
		}
	}
	return field
}

func joinField(parent, name string) string { return strings.TrimPrefix(parent+"."+name, ".") }
