package refusals

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// limitFixes holds the advice for limits that are in no plan. The others have plans.Definition.Advice.
var limitFixes = map[string]string{
	"refusals":      "Fix the client that sends malformed or oversized bodies, or that retries without waiting.",
	"redrives":      "Wait for a redrive to finish, or cancel one.",
	"registrations": "Create the queues first, or delete unused consumer groups.",
	"dashboard":     "Close some dashboard tabs.",
}

var codeFixes = map[wire.Code]string{
	wire.Unauthorized:     "Send a valid API key or token in the Authorization header. A revoked key must be replaced.",
	wire.AuthThrottled:    "Replace the invalid API key that this address keeps sending.",
	wire.KeyExpired:       "Create a new API key and give it to the client.",
	wire.Forbidden:        "Use a credential of this cluster with the route's scope or role for this queue, from an allowed address.",
	wire.ClusterUnknown:   "Send the request to the cluster's own host or to a shared host.",
	wire.FeatureGated:     "Ask the operator for a plan that includes the feature.",
	wire.ClusterSuspended: "Ask the operator to reactivate the cluster or its tenant. That is not possible once its deletion has begun.",
	wire.PushBlocked:      "Ask the operator to reactivate the cluster or its tenant. Consuming still works.",
	wire.ExportOnly:       "Ask the operator to reactivate the cluster or its tenant, or an owner to undo its deletion. Reading and deleting still work.",
	wire.RateLimited:      "Retry after Retry-After. If the cluster is paused, ask the operator to resume it.",
	wire.QueueFull:        "Consume from the queue, or configure it with more room.",
	wire.PayloadTooLarge:  "Send a smaller request.",
}

var tokenFixes = map[wire.TokenReason]string{
	wire.TokenMalformed:     "Send a JWT of at most 16 KiB with the claims iss, sub and exp.",
	wire.TokenNoCluster:     "Send the request to the cluster's own host, or name an existing cluster in " + wire.HeaderActCluster + ".",
	wire.TokenUnknownIssuer: "Add or enable an issuer that equals the token's iss claim, including any slash at its end.",
	wire.TokenAlgorithm:     "Have the token signed with one of the issuer's algorithms, or add the token's algorithm to them.",
	wire.TokenUnknownKey:    "Check that the issuer's keys include the token's kid. Gateways find a new key within ten seconds.",
	wire.TokenSignature:     "Check that the token is unchanged, and that the issuer's keys are those of its provider.",
	wire.TokenExpired:       "Get a new token before the old one expires.",
	wire.TokenNotYetValid:   "Check the clock of the token's provider: nbf or iat is in the future.",
	wire.TokenAudience:      "Request the token for the issuer's audience, or add the token's aud claim to that audience.",
	wire.TokenRevoked:       "Get a new token.",
	wire.TokenNoRule:        "Give the issuer a rule that matches the token's claims, covers this cluster and has the route's role or scope.",
	wire.TokenRestricted:    "Keep to the queues and routes that the token's rules allow, or add the name to a rule's only.",
}

var retryFixes = map[wire.Retry]string{
	wire.Never:      "Correct the request as the message says. Repeating it unchanged will not help.",
	wire.RetryAfter: "Retry after Retry-After, and tell the operator if it persists.",
	wire.Backoff:    "Retry with backoff and the same transaction ids, since the request may have taken effect. Tell the operator if it persists.",
}

// fix says what would make a refused request pass. upgrade names a plan with a higher limit to which the tenant can switch, or is "".
func fix(r *wire.Refusal, upgrade string) string {
	if r.Code == wire.KeysUnavailable {
		return "Retry after Retry-After. Check that gateways get valid keys from the issuer's URL or jwks_url, or give its keys in jwks."
	}
	general := cmp.Or(tokenFixes[r.Reason], codeFixes[r.Code], retryFixes[r.Code.Retry()])
	if r.Limit == nil {
		return general
	}
	if strings.Contains(r.Message, wire.GatewayShare) {
		return "Retry after Retry-After. This gateway enforces only its share of the plan. " +
			"Ask the operator to connect all gateways to one working Redis, so that each can admit the whole plan."
	}
	d, inPlan := plans.Define(r.Limit.Name)
	advice := cmp.Or(d.Advice, limitFixes[r.Limit.Name], general)
	switch {
	case !inPlan:
		return advice
	case r.Limit.Limit == 0:
		advice = "The limit is zero, so retrying will not help."
	case r.Code == wire.BatchExceedsBurst:
		advice = fmt.Sprintf("Send at most %.0f %s per request.", r.Limit.Limit, r.Limit.Unit)
	}
	switch field := planField(r); {
	case field == "" && r.Subject != "":
		return advice + " An admin of the tenant can raise the limits of the issuer's rule that the message names."
	case field == "":
		return advice + " An admin of the cluster can raise the key's own limits."
	case upgrade != "":
		return fmt.Sprintf("%s To raise %s, an owner or admin can switch to plan %s under Billing.", advice, field, upgrade)
	default:
		return fmt.Sprintf("%s An operator can raise %s in plan %s or in the cluster's overrides.", advice, field, r.Plan)
	}
}

// planField returns the column of plans that refused a request, or "".
func planField(r *wire.Refusal) string {
	if r.Limit == nil {
		return ""
	}
	d, _ := plans.Define(r.Limit.Name)
	if r.Code == wire.BatchExceedsBurst && r.Limit.Limit != 0 {
		return d.Burst
	}
	return d.Column
}
