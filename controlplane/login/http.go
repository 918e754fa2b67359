package login

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

const maxBodyBytes = 16 << 10

var done = wire.OK{OK: true}

// call is one request.
type call struct {
	*Service
	ctx     context.Context
	w       http.ResponseWriter
	r       *http.Request
	session session // zero on public routes

	secondFactor string        // the kind of code that this request has passed, if any
	ssoIdentity  uuid.NullUUID // the identity at the tenant's provider that this request has proved, if any

	recoveryCode *checkedRecoveryCode // set until execAs has used it up
}

// ServeHTTP serves the routes under Prefix. r.RemoteAddr and r.URL.Scheme must describe the client, not a proxy.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	s.mux.ServeHTTP(w, r)
}

func (s *Service) newMux() *http.ServeMux {
	byPath := map[string]map[string]Route{"/": nil}
	for _, route := range Routes() {
		if byPath[route.Path] == nil {
			byPath[route.Path] = map[string]Route{}
		}
		byPath[route.Path][route.Method] = route
	}
	mux := http.NewServeMux()
	for path, byMethod := range byPath {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			c := &call{Service: s, ctx: r.Context(), w: w, r: r}
			if err := c.serve(byMethod); err != nil {
				c.fail(wire.AsError(err))
			}
		})
	}
	return mux
}

func (c *call) serve(byMethod map[string]Route) (err error) {
	route, found := byMethod[c.r.Method]
	switch {
	case byMethod == nil:
		return &wire.Error{Code: wire.NoSuchRoute}
	case !found:
		c.w.Header().Set("Allow", strings.Join(slices.Sorted(maps.Keys(byMethod)), ", "))
		return &wire.Error{Code: wire.MethodNotAllowed}
	case route.Public:
		err = c.checkOrigin(c.r)
	default:
		c.session, err = c.authenticate(c.r)
	}
	if err != nil {
		return err
	}
	out, err := route.handle(c)
	if err != nil {
		return err
	}
	c.w.WriteHeader(route.Status)
	if out != nil {
		_ = json.MarshalWrite(c.w, out) // fails only if the client is gone
	}
	return nil
}

func (c *call) fail(e *wire.Error) {
	id := c.r.Header.Get(wire.HeaderRequestID)
	if e.Unwrap() != nil {
		c.opts.Log.Warn("login request failed", "route", c.r.Pattern, "request_id", id, "err", e)
	}
	if seconds := e.RetryAfterSeconds(); seconds > 0 {
		c.w.Header().Set("Retry-After", strconv.Itoa(seconds))
	}
	c.w.WriteHeader(e.Code.Status())
	_, _ = c.w.Write(e.AppendJSON(nil, id)) // fails only if the client is gone
}

// decode reads a JSON object whose fields are all strings. Its errors never quote a value, which may be a password.
func (c *call) decode(into any) error {
	err := json.UnmarshalRead(http.MaxBytesReader(c.w, c.r.Body, maxBodyBytes), into, json.RejectUnknownMembers(true))
	if err == nil {
		return nil
	}
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return wire.Errorf(wire.PayloadTooLarge, "the body must have at most %d bytes", maxBodyBytes)
	}
	if e, ok := errors.AsType[*json.SemanticError](err); ok && e.JSONPointer != "" {
		if errors.Is(err, json.ErrUnknownName) {
			return badField(e.JSONPointer.LastToken(), "is not a known field")
		}
		return badField(e.JSONPointer.LastToken(), "must be a string")
	}
	return wire.Errorf(wire.InvalidRequest, "the body must be one JSON object in UTF-8, without repeated fields")
}

func badField(field, format string, args ...any) *wire.Error {
	return &wire.Error{
		Code: wire.InvalidRequest, Detail: field + " " + fmt.Sprintf(format, args...),
		Members: string(wire.AppendString([]byte(`"field":`), field)),
	}
}

func checkText(field, text string, maxLength int) error {
	if text == "" || utf8.RuneCountInString(text) > maxLength || strings.ContainsFunc(text, unicode.IsControl) {
		return badField(field, "must have 1 to %d characters and no control characters", maxLength)
	}
	return nil
}

func (c *call) clientAddr() netip.Addr {
	remote, _ := netip.ParseAddrPort(c.r.RemoteAddr) // clients without an IP address share the zero value
	return remote.Addr().Unmap()
}

// applied passes on the result of a write. On success it first waits until this gateway's queue routes reflect the write.
func (c *call) applied(err error) (wire.OK, error) {
	if err == nil && c.opts.CatchUp != nil {
		ctx, cancel := context.WithTimeout(c.ctx, 2*time.Second)
		defer cancel()
		c.opts.CatchUp(ctx, time.Now())
	}
	return done, err
}
