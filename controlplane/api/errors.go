package control

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// fieldError returns an error that names a body field, query parameter or header, unless field is empty.
func fieldError(code wire.Code, field, message string) *wire.Error {
	if field == "" {
		return &wire.Error{Code: code, Detail: message}
	}
	field = strings.ToValidUTF8(field, "?")
	return &wire.Error{Code: code, Detail: field + ": " + message, Members: string(wire.AppendString([]byte(`"field":`), field))}
}

func badField(field, format string, args ...any) error {
	return fieldError(wire.InvalidRequest, field, fmt.Sprintf(format, args...))
}

func notFound(what string) error { return wire.Errorf(wire.NotFound, "%s not found", what) }

func isNotFound(err error) bool { return err != nil && wire.AsError(err).Code == wire.NotFound }

// refusal turns a routine's refusal into an error about a field; 10_audit.sql lists the SQLSTATEs. Other errors pass through.
func refusal(field string, err error) error {
	pe, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	raised := pe.Routine == "exec_stmt_raise" // by RAISE, so the message is meant for the caller
	if raised {
		field = cmp.Or(pe.ColumnName, field)
	}
	code, message := wire.InvalidRequest, "invalid value"
	switch {
	case pe.Code == "P0002" && field == "":
		code = wire.NotFound
	case pe.Code == "QG402":
		code = wire.PaymentRequired
	case pe.Code == "23505":
		code, message = wire.Conflict, "already exists"
	case pe.Code == "42501" && field == "scopes":
		code = wire.Forbidden
	case raised && (pe.Code == "55000" || pe.Code == "42501"):
		code = wire.Conflict
	case pe.Code == "23514" && field == "" && pe.TableName != "":
		field = strings.TrimSuffix(strings.TrimPrefix(pe.ConstraintName, pe.TableName+"_"), "_check")
	case pe.Code == "P0002", pe.Code == "23514", strings.HasPrefix(pe.Code, "22"):
	default:
		return err
	}
	if raised {
		message = strings.TrimPrefix(pe.Message, field+": ")
	} else if rule, ok := constraintRules[pe.ConstraintName]; ok {
		message = rule
	}
	return fieldError(code, field, message).Because(err)
}

// constraintRules explains the checks that only the database makes.
var constraintRules = map[string]string{
	"slug_check":              "expected " + slugRule,
	"label_check":             "expected " + labelRule,
	"email_check":             "expected an email address",
	"cells_database_id_check": "expected the id that a broker reports, such as 20261102-091407-532871",
	"cells_base_url_check":    "expected [dns+]http://host:port without a path; separate several with commas",
	"issuers_issuer_check":    "expected the iss claim, up to 512 characters; without jwks_url or jwks, an HTTP(S) URL with no query",
	"issuers_jwks_url_check":  "expected an http or https URL of at most 512 characters",
}

func (a *API) writeError(w http.ResponseWriter, r *http.Request, err error) {
	e, id := wire.AsError(pg.ControlError("control API", err)), r.Header.Get(wire.HeaderRequestID)
	status := e.Code.Status()
	switch {
	case status >= http.StatusInternalServerError && e.Code != wire.KeysUnavailable: // that is the fault of a tenant's issuer
		a.opts.Log.Error("control API request failed", "method", r.Method, "route", r.Pattern, "request_id", id, "err", e)
	case status == http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
	case e.Allow != "":
		w.Header().Set("Allow", e.Allow)
	}
	if seconds := e.RetryAfterSeconds(); seconds > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(seconds))
	}
	writeJSON(w, status, append(e.AppendJSON(nil, id), '\n'))
}
