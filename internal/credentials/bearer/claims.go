package bearer

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// Claims is what a token states. Names are exact, and a claim of null is one that is absent.
type Claims struct {
	Issuer, Subject, ID string // "" when absent
	Audience            []string
	Expires             time.Time // zero when absent, like the two below
	NotBefore           time.Time
	IssuedAt            time.Time

	raw     map[string]json.RawMessage
	decoded map[string]any // the claims that At has read
}

// UnmarshalJSON reads a payload; a registered claim of another type than RFC 7519 gives it is an error.
func (c *Claims) UnmarshalJSON(payload []byte) error {
	*c = Claims{}
	if err := json.Unmarshal(payload, &c.raw); err != nil {
		return errors.New("the payload is no JSON object")
	}
	var audience jwt.ClaimStrings
	var expires, notBefore, issuedAt *jwt.NumericDate
	for name, into := range map[string]any{
		"iss": &c.Issuer, "sub": &c.Subject, "jti": &c.ID, "aud": &audience, "exp": &expires, "nbf": &notBefore, "iat": &issuedAt,
	} {
		raw, stated := c.raw[name]
		if !stated {
			continue
		}
		if err := json.Unmarshal(raw, into); err != nil {
			return fmt.Errorf("the claim %s is malformed", name)
		}
	}
	c.Audience = audience
	if c.ID == "" {
		c.ID, _ = c.Text("uti") // Microsoft Entra's name for jti; one of another type is no id
	}
	c.Expires, c.NotBefore, c.IssuedAt = timeOf(expires), timeOf(notBefore), timeOf(issuedAt)
	return nil
}

func timeOf(d *jwt.NumericDate) time.Time {
	if d == nil {
		return time.Time{}
	}
	return d.Time
}

func dateOf(t time.Time) *jwt.NumericDate {
	if t.IsZero() {
		return nil
	}
	return &jwt.NumericDate{Time: t}
}

// audiences returns whom the token is meant for. Amazon Cognito's access tokens have no "aud" and name the app client in
// "client_id" instead.
func (c *Claims) audiences() []string {
	if len(c.Audience) > 0 {
		return c.Audience
	}
	// A claim of another type reads as "", which matches nothing.
	if use, _ := c.Text("token_use"); use != "access" {
		return nil
	}
	client, _ := c.Text("client_id")
	return []string{client}
}

func (c *Claims) isFor(accepted []string) bool {
	return slices.ContainsFunc(c.audiences(), func(audience string) bool { return slices.Contains(accepted, audience) })
}

func (c *Claims) namesAudience() bool {
	return slices.ContainsFunc(c.audiences(), func(audience string) bool { return audience != "" })
}

// isScope reports whether a claim holds OAuth scopes: words separated by spaces.
func isScope(name string) bool { return name == "scope" || name == "scp" }

func scopes(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ' ' })
}

// Text returns the claim of that name, "" when it is absent; one that is no text is an error. A name with dots
// that is no claim itself is a path into objects, such as realm_access.roles.
func (c *Claims) Text(name string) (text string, err error) {
	return text, c.decode(name, &text)
}

// Texts is Text for a list of texts, nil when it is absent. "scope" and "scp" may also be one text of several words.
func (c *Claims) Texts(name string) (texts []string, err error) {
	if isScope(name) {
		if text, err := c.Text(name); err == nil && text != "" {
			return scopes(text), nil
		}
	}
	return texts, c.decode(name, &texts)
}

// At returns the value at a path, or nil. It decodes each claim once, because hundreds of conditions may test a large one.
// It is not safe for concurrent use.
func (c *Claims) At(path []string) any {
	if len(path) == 0 || c.raw[path[0]] == nil {
		return nil
	}
	value, known := c.decoded[path[0]]
	if !known {
		decoder := json.NewDecoder(bytes.NewReader(c.raw[path[0]]))
		decoder.UseNumber()
		_ = decoder.Decode(&value) // it was parsed as JSON before
		if c.decoded == nil {
			c.decoded = map[string]any{}
		}
		c.decoded[path[0]] = value
	}
	for _, name := range path[1:] {
		object, _ := value.(map[string]any)
		value = object[name]
	}
	return value
}

// StatedIssuer returns what a token says its issuer is, "" when it says nothing one can read. Nothing of it is verified: it
// tells which keys to ask, and Config.Issuer must say the same.
func StatedIssuer(token string) string {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	if payload == "" || len(token) > MaxTokenBytes {
		return ""
	}
	text, err := base64.RawURLEncoding.DecodeString(payload)
	if err != nil {
		return ""
	}
	var claims map[string]json.RawMessage // names are exact in a map
	var issuer string
	if json.Unmarshal(text, &claims) != nil || json.Unmarshal(claims["iss"], &issuer) != nil {
		return ""
	}
	return issuer
}

// lookup finds a dotted path in an object, or returns nil. Names may contain dots themselves; the longest wins.
func lookup(object map[string]json.RawMessage, path string) json.RawMessage {
	if raw, stated := object[path]; stated {
		return raw
	}
	for dot := strings.LastIndexByte(path, '.'); dot > 0; dot = strings.LastIndexByte(path[:dot], '.') {
		var inside map[string]json.RawMessage
		if json.Unmarshal(object[path[:dot]], &inside) == nil {
			return lookup(inside, path[dot+1:])
		}
	}
	return nil
}

func (c *Claims) decode(name string, into any) error {
	raw := lookup(c.raw, name)
	if raw == nil {
		return nil
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("the claim %s is of another type", name)
	}
	return nil
}

// dated shows the library the times of claims; issuer and audience are judged by Verifier itself.
type dated struct{ Claims }

func (c *dated) GetExpirationTime() (*jwt.NumericDate, error) { return dateOf(c.Expires), nil }
func (c *dated) GetNotBefore() (*jwt.NumericDate, error)      { return dateOf(c.NotBefore), nil }
func (c *dated) GetIssuedAt() (*jwt.NumericDate, error)       { return dateOf(c.IssuedAt), nil }
func (c *dated) GetAudience() (jwt.ClaimStrings, error)       { return c.Audience, nil }
func (c *dated) GetIssuer() (string, error)                   { return c.Issuer, nil }
func (c *dated) GetSubject() (string, error)                  { return c.Subject, nil }
