package auth

import (
	"errors"

	"github.com/queengate/queengate/internal/credentials/bearer"
	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// TokenRefusal is the cause of the error that refuses a token. It holds no part of the token but a verified subject.
type TokenRefusal struct {
	Reason  wire.TokenReason
	Issuer  *plans.Issuer // the addressed tenant's issuer that the token names, or nil
	Subject string        // as Principal.Subject, or "" if unknown

	KeysError string // why the issuer's keys cannot be fetched; for the tenant, not for the token's sender
}

// Error implements error.
func (t *TokenRefusal) Error() string { return "token refused: " + string(t.Reason) }

// explanations are for tokens with a valid signature.
var explanations = map[wire.TokenReason]string{
	wire.TokenMalformed:   "the token lacks exp or a valid sub",
	wire.TokenExpired:     "the token has expired",
	wire.TokenNotYetValid: "the token is not valid yet",
	wire.TokenAudience:    "the token is for another audience",
	wire.TokenRevoked:     "the token has been revoked",
}

// hidden returns the error for a token whose signature was not verified. It is the same for all reasons, so that nobody can find out
// which issuers a cluster trusts.
func (t *TokenRefusal) hidden() *wire.Error { return wire.Wrap(wire.Unauthorized, t) }

// disclosed returns the error for a token whose signature was verified.
func (t *TokenRefusal) disclosed() *wire.Error {
	e := t.hidden()
	e.Detail = wire.Unauthorized.Text() + ": " + explanations[t.Reason]
	e.Members = reasonMember(t.Reason)
	return e
}

func reasonMember(reason wire.TokenReason) string { return `"reason":"` + string(reason) + `"` }

var errNoRule = noRule("no rule of the issuer gives this token the role for this")

func noRule(detail string) *wire.Error {
	e := &wire.Error{Code: wire.Forbidden, Detail: detail, Members: reasonMember(wire.TokenNoRule)}
	return e.Because(&TokenRefusal{Reason: wire.TokenNoRule})
}

var tokenReasons = map[bearer.Reason]wire.TokenReason{
	bearer.BadHeader:            wire.TokenMalformed,
	bearer.BadClaims:            wire.TokenMalformed,
	bearer.NoExpiry:             wire.TokenMalformed,
	bearer.WrongIssuer:          wire.TokenUnknownIssuer,
	bearer.UnsupportedAlgorithm: wire.TokenAlgorithm,
	bearer.UnknownKey:           wire.TokenUnknownKey,
	bearer.KeysUnavailable:      wire.TokenKeysUnavailable,
	bearer.BadSignature:         wire.TokenSignature,
	bearer.Expired:              wire.TokenExpired,
	bearer.NotYetValid:          wire.TokenNotYetValid,
	bearer.IssuedInFuture:       wire.TokenNotYetValid,
	bearer.WrongAudience:        wire.TokenAudience,
}

// refuseToken converts the error of parsing a token. issuer is nil unless the token names one of the tenant's.
func refuseToken(err error, issuer *plans.Issuer) *wire.Error {
	if noTurn, ok := errors.AsType[*wire.Error](err); ok {
		return noTurn
	}
	t := &TokenRefusal{Reason: wire.TokenMalformed, Issuer: issuer}
	cause, ok := errors.AsType[*bearer.Refusal](err)
	if !ok {
		return t.hidden()
	}
	t.Reason = tokenReasons[cause.Reason]
	if cause.Reason == bearer.KeysUnavailable {
		t.KeysError = bearer.PublicCause(cause.Unwrap())
		return wire.Wrap(wire.KeysUnavailable, t)
	}
	if cause.Claims == nil {
		return t.hidden()
	}
	if issuer != nil && validSubject(issuer, cause.Claims.Subject) {
		t.Subject = qualifiedSubject(issuer, cause.Claims.Subject)
	}
	return t.disclosed()
}

// refusePrincipal returns the error for a token that was verified before.
func refusePrincipal(p *Principal, reason wire.TokenReason) *wire.Error {
	t := &TokenRefusal{Reason: reason, Subject: p.Subject()}
	if p.External != nil {
		t.Issuer = p.External.Issuer
	}
	return t.disclosed()
}
