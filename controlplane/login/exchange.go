package login

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"golang.org/x/oauth2"
)

// exchange sends an authorization code to the token endpoint. methods is the provider's token_endpoint_auth_methods_supported.
//
// That list only decides which method goes first: a client is often registered for just one method, and some lists are wrong.
// x/oauth2's own detection is not used, because it repeats the request after any error and hides the first one.
func exchange(ctx context.Context, config oauth2.Config, methods []string, code, verifier string) (*oauth2.Token, error) {
	send := func(style oauth2.AuthStyle) (*oauth2.Token, error) {
		config.Endpoint.AuthStyle = style
		return config.Exchange(ctx, code, oauth2.VerifierOption(verifier))
	}
	listsHeader, listsBody := slices.Contains(methods, "client_secret_basic"), slices.Contains(methods, "client_secret_post")
	first, second := oauth2.AuthStyleInHeader, oauth2.AuthStyleInParams
	if config.ClientSecret == "" || listsBody && !listsHeader {
		first, second = second, first
	}

	token, err := send(first)
	status := errorStatus(err)
	// A provider that lists neither method may respond to the wrong one with any error.
	undocumented := !listsHeader && !listsBody && status != 0 && status != http.StatusTooManyRequests
	if !refusesClient(err) && !undocumented {
		return token, err
	}
	token, retryErr := send(second)
	if retryErr == nil {
		return token, nil
	}
	// The second attempt explains the failure only if the first may have had the wrong method.
	firstIsOnlyMethod := listsHeader != listsBody
	if !refusesClient(err) || firstIsOnlyMethod && refusesRequest(retryErr) {
		return nil, err
	}
	return nil, retryErr
}

// errorStatus returns the HTTP status of a token endpoint's error response, or 0 if err is not one.
func errorStatus(err error) int {
	if response, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		return response.Response.StatusCode
	}
	return 0
}

// refusesRequest reports whether a token endpoint has refused a request for its content, and not because of load or an outage.
func refusesRequest(err error) bool {
	status := errorStatus(err)
	return status != 0 && status != http.StatusTooManyRequests && status < http.StatusInternalServerError
}

// refusesClient reports whether the client's authentication may have failed. RFC 6749 prescribes invalid_client, but providers
// also send unauthorized_client, access_denied, invalid_request or no code, so only a refusal of the authorization code is excluded.
func refusesClient(err error) bool {
	response, ok := errors.AsType[*oauth2.RetrieveError](err)
	return ok && refusesRequest(err) && response.ErrorCode != "invalid_grant"
}
