package login

import (
	"context"
	"fmt"
	"strings"

	"github.com/coreos/go-oidc/v3/oidc"
)

const (
	verifyStep = "verify the ID token"

	unexpectedAlgorithm = "oidc: malformed jwt: unexpected signature algorithm "
	keysUnavailable     = "failed to verify signature: fetching keys"
)

// tokenRefusals names go-oidc's reasons for refusing an ID token, which it reports only as text. The first matching prefix applies.
// docs/guides/single-sign-on.md has a remedy for each.
var tokenRefusals = []struct {
	prefix string
	cause  publicError
}{
	{unexpectedAlgorithm + `"HS`, "it is signed with a shared secret, such as HS256"},
	{unexpectedAlgorithm + `"none"`, "it is not signed"},
	{unexpectedAlgorithm, "its algorithm is not supported, or not listed in the discovery document"},
	{"oidc: malformed jwt", "it is encrypted or malformed"},
	{"failed to verify signature", "its signature matches none of the provider's keys"},
	{"oidc: failed to unmarshal claims", "its claims are malformed"},
	{"oidc: failed to obtain source", "its claims are malformed"},
	{"oidc: source does not exist", "its claims are malformed"},
	{"oidc: id token issued by a different provider", "it has another issuer"},
	{"oidc: expected audience", "it is for another client"},
	{"oidc: token is expired", "it has expired; check the provider's clock"},
	{"oidc: current time", "it is not valid yet; check the provider's clock"},
}

// verifyIDToken checks the ID token of a token response against the nonce of its login.
func verifyIDToken(ctx context.Context, verifier *oidc.IDTokenVerifier, raw, nonce string) (*oidc.IDToken, error) {
	if raw == "" {
		return nil, stepError{verifyStep, publicError("the provider sent none")}
	}
	token, err := verifier.Verify(ctx, raw)
	switch {
	case err != nil:
		return nil, explainRefusal(err)
	case token.Nonce != nonce:
		return nil, stepError{verifyStep, publicError("it has the wrong nonce")}
	case token.Subject == "":
		return nil, stepError{verifyStep, publicError("it has no subject")}
	}
	return token, nil
}

// explainRefusal adds a cause that a tenant may see to an error of go-oidc's Verify.
func explainRefusal(err error) error {
	if strings.HasPrefix(err.Error(), keysUnavailable) {
		return stepError{"read the signing keys", err}
	}
	for _, refusal := range tokenRefusals {
		if strings.HasPrefix(err.Error(), refusal.prefix) {
			return stepError{verifyStep, fmt.Errorf("%w (%w)", refusal.cause, err)}
		}
	}
	return stepError{verifyStep, err}
}
