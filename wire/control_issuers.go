package wire

import (
	"time"

	"github.com/google/uuid"
)

// Issuer is an identity provider whose tokens a tenant's clusters accept.
type Issuer struct {
	ID   uuid.UUID `json:"id"`
	Name string    `json:"name"`
	IssuerConfig
	CreatedAt time.Time `json:"created_at"`
	Warning   string    `json:"warning,omitzero" etag:"-" doc:"Present if a rule has a likely mistake, such as an unknown cluster."`

	KeyFetch *KeyFetch `json:"key_fetch,omitzero" etag:"-" doc:"Only in lists. Absent for inline keys, and before the first token."`
}

// KeyFetch is the state of an issuer's fetched keys. Its times may be half a refresh interval behind.
type KeyFetch struct {
	FetchedAt *time.Time `json:"fetched_at,omitzero" doc:"When a gateway last fetched them."`
	FailedAt  *time.Time `json:"failed_at,omitzero" doc:"Present if a fetch has failed since."`
	Error     string     `json:"error,omitzero" doc:"Why it failed."`
}

// IssuerConfig creates or replaces an issuer.
type IssuerConfig struct {
	Issuer string `json:"issuer" doc:"The iss claim. It must be a URL unless jwks_url or jwks is given."`
	// Audience is a string or a list of strings. It is returned in the form in which it was given.
	Audience   any         `json:"audience" format:"audience" doc:"The aud claim, or a list of which a token needs one."`
	JWKSURL    string      `json:"jwks_url,omitzero" doc:"Default: from the issuer's discovery document."`
	JWKS       *KeySet     `json:"jwks,omitzero" doc:"Public keys to use instead of fetching them. Not with jwks_url."`
	Algorithms []string    `json:"algorithms,omitzero" minItems:"1" enum:"RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384,ES512,EdDSA"`
	Rules      []ClaimRule `json:"rules" maxItems:"64"`
	Active     *bool       `json:"active,omitzero" doc:"Default: unchanged, or true for a new issuer."`
}

// KeySet is a JSON Web Key Set (RFC 7517).
type KeySet struct {
	Keys []map[string]any `json:"keys" minItems:"1"`
}

// IssuerPatch enables or disables an issuer.
type IssuerPatch struct {
	Active bool `json:"active"`
}

// ClaimRule grants roles or scopes to tokens whose claim has a value or a prefix, and which meet all conditions in When.
type ClaimRule struct {
	Name     string           `json:"name,omitzero" format:"label" doc:"Identifies the rule's tokens in usage reports."`
	Claim    any              `json:"claim" doc:"A claim name, or a list of names that leads into nested objects."`
	Value    any              `json:"value,omitzero" doc:"The claim's exact value: a string, true or false. A * is not a wildcard."`
	Prefix   string           `json:"prefix,omitzero" minLength:"1" maxLength:"512" doc:"The start of the claim's value. Not with value."`
	When     []ClaimCondition `json:"when,omitzero" maxItems:"8" doc:"Further conditions, which must all hold."`
	Roles    []string         `json:"roles,omitzero" enum:"admin,producer,consumer,viewer"`
	Scopes   []string         `json:"scopes,omitzero" enum:"produce,consume,admin,read,read:payload"`
	Clusters []string         `json:"clusters,omitzero" maxItems:"64" doc:"Slugs. Default: all clusters of the tenant."`
	Only     *Restriction     `json:"only,omitzero" doc:"Restricts these roles and scopes to some queues and KV namespaces. Not with admin."`
	Limits   Limits           `json:"limits,omitzero" doc:"As an API key's limits. The rule's tokens share them."`

	PartitionClaim any    `json:"partition_claim,omitzero" doc:"The claim that names the one partition that a token may use. Needs only."`
	Group          string `json:"group,omitzero" minLength:"1" doc:"The consumer group of the tokens of a rule with partition_claim."`
}

// ClaimCondition requires a token's claim to have a value or a prefix.
type ClaimCondition struct {
	Claim  any    `json:"claim" doc:"A claim name, or a list of names that leads into nested objects."`
	Value  any    `json:"value,omitzero" doc:"The claim's exact value: a string, true or false. A * is not a wildcard."`
	Prefix string `json:"prefix,omitzero" minLength:"1" maxLength:"512" doc:"The start of the claim's value. Not with value."`
}

// TokenReason says why a token was refused.
type TokenReason string

// The reasons. An error response has one only if the token's signature was verified.
const (
	TokenMalformed     TokenReason = "malformed"
	TokenNoCluster     TokenReason = "no_cluster"
	TokenUnknownIssuer TokenReason = "unknown_issuer"
	TokenAlgorithm     TokenReason = "algorithm"
	TokenUnknownKey    TokenReason = "unknown_key"
	TokenSignature     TokenReason = "signature"
	TokenExpired       TokenReason = "expired"
	TokenNotYetValid   TokenReason = "not_yet_valid"
	TokenAudience      TokenReason = "audience"
	TokenRevoked       TokenReason = "revoked"
	TokenNoRule        TokenReason = "no_rule"

	// Only the refusal log has these two.
	TokenKeysUnavailable TokenReason = "keys_unavailable"
	TokenRestricted      TokenReason = "restricted"
)
