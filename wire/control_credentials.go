package wire

import (
	"time"

	"github.com/google/uuid"
)

// APIKey is a credential for the queues of one cluster.
type APIKey struct {
	ID           uuid.UUID    `json:"id"`
	Key          string       `json:"key,omitzero" etag:"-" doc:"The secret. Returned only when the key is created."`
	PublicID     string       `json:"public_id"`
	Name         string       `json:"name"`
	Status       string       `json:"status" enum:"active,pending,expired,revoked"`
	Scopes       []string     `json:"scopes"`
	Only         *Restriction `json:"only,omitzero"`
	AllowedCIDRs []string     `json:"allowed_cidrs"`
	Limits       Limits       `json:"limits"`
	RotatedFrom  uuid.UUID    `json:"rotated_from,omitzero"`
	NotBefore    *time.Time   `json:"not_before"`
	ExpiresAt    *time.Time   `json:"expires_at"`
	RevokedAt    *time.Time   `json:"revoked_at"`
	LastUsedAt   *time.Time   `json:"last_used_at" etag:"-" doc:"The key may have been used for up to 15 minutes after this time, or for one minute if it has an expiry."`
	CreatedAt    time.Time    `json:"created_at"`
	CreatedBy    *KeyCreator  `json:"created_by,omitzero" etag:"-" doc:"Absent if unknown."`
}

// KeyCreator is whoever received an API key's secret, by creating the key or by rotating its predecessor.
type KeyCreator struct {
	Kind         string    `json:"kind" enum:"user,api_key,operator"`
	KeyID        uuid.UUID `json:"key_id,omitzero"`
	KeyName      string    `json:"key_name,omitzero"`
	UserID       uuid.UUID `json:"user_id,omitzero" doc:"With the kind api_key, the user who created the first key of the chain."`
	Email        string    `json:"email,omitzero" doc:"Absent if the user is deleted. An API key needs the scope audit to see it, and an operator key audit or users."`
	FormerMember bool      `json:"former_member,omitzero" doc:"The user no longer has a role on the cluster."`
	LostRight    bool      `json:"lost_right,omitzero" doc:"The key has the scope billing or audit:tenant, which the user could no longer grant."`
}

// The scopes of an operator's cluster token. Neither allows a route that returns messages.
const (
	TokenScopeConfiguration     = "configuration"      // read and change queue options and schedules
	TokenScopeConfigurationRead = "configuration:read" // only read them
)

// ClusterTokenCreate asks for an operator's short-lived token for one cluster.
type ClusterTokenCreate struct {
	Scope string `json:"scope,omitzero" enum:"configuration,configuration:read" doc:"Limits the token to reading and changing queue options and schedules, or to reading them. Its requests then do not count against the cluster's rate or usage. Without a scope, the token has the admin role."`
}

// APIKeyCreate creates an API key.
type APIKeyCreate struct {
	Name         string       `json:"name" format:"label"`
	Scopes       []string     `json:"scopes" minItems:"1" enum:"produce,consume,admin,read,read:payload,keys,members,webhooks,audit,audit:tenant,usage,billing"` //nolint:lll // a tag cannot be wrapped
	Only         *Restriction `json:"only,omitzero" doc:"Restricts the key to some queues and KV namespaces. Not with the admin scope."`
	NotBefore    *time.Time   `json:"not_before,omitzero"`
	ExpiresAt    *time.Time   `json:"expires_at,omitzero"`
	AllowedCIDRs []string     `json:"allowed_cidrs,omitzero" maxItems:"64" doc:"Networks or addresses. Empty allows all."`
	Limits       Limits       `json:"limits,omitzero" doc:"max_req_per_sec, max_msgs_per_sec, max_bytes_per_sec and their bursts."`
	UniqueName   bool         `json:"unique_name,omitzero" doc:"Fail with 409 if an active or pending key of the cluster has this name."`
}

// Restriction limits a key or an issuer's rule to some names. A pattern is a name, or a prefix followed by "*". An omitted list
// allows nothing.
type Restriction struct {
	Produce []string `json:"produce,omitempty" maxItems:"32" doc:"Queues to push to: names, or prefixes followed by *, of up to 128 bytes."`
	Consume []string `json:"consume,omitempty" maxItems:"32" doc:"Queues to consume from, in the same form."`
	KV      []string `json:"kv,omitempty" maxItems:"32" doc:"KV namespaces, in the same form. Locks are in queen-locks."`
}

// APIKeyPatch changes a key's own limits, its restriction, or both.
type APIKeyPatch struct {
	Limits       Limits       `json:"limits,omitzero" doc:"Merged by name; null lifts a limit."`
	Only         *Restriction `json:"only,omitzero" doc:"Replaces all three lists. Not with the admin scope."`
	Unrestricted bool         `json:"unrestricted,omitzero" doc:"Removes the restriction."`
}

// APIKeyRotate replaces a key with one that has the same rights and a new secret.
type APIKeyRotate struct {
	OverlapSeconds *int64     `json:"overlap_s,omitzero" minimum:"0" maximum:"7776000" doc:"How long the old key stays valid. Default: one day."`
	ExpiresAt      *time.Time `json:"expires_at,omitzero" doc:"Default: the lifetime of the old key, or of its newest replacement."`
}

// OperatorKey is a credential for the admin API.
type OperatorKey struct {
	ID        uuid.UUID  `json:"id"`
	Key       string     `json:"key,omitzero" etag:"-" doc:"The secret. Returned only when the key is created."`
	PublicID  string     `json:"public_id"`
	Name      string     `json:"name"`
	Status    string     `json:"status" enum:"active,expired,revoked"`
	Scopes    []string   `json:"scopes"`
	ExpiresAt *time.Time `json:"expires_at"`
	RevokedAt *time.Time `json:"revoked_at"`
	CreatedAt time.Time  `json:"created_at"`
}

// OperatorKeyCreate creates an operator key.
type OperatorKeyCreate struct {
	Name      string     `json:"name" format:"label"`
	Scopes    []string   `json:"scopes" minItems:"1" enum:"plans,tenants,clusters,cells,users,audit,usage"`
	ExpiresAt *time.Time `json:"expires_at,omitzero"`
}

// TokenCutoff revokes the tokens that were issued before a time.
type TokenCutoff struct {
	Before *time.Time `json:"before,omitzero" doc:"Default: now. Up to an hour ahead, for issuers whose clock is fast."`
}

// TokenRevocation revokes one token by JTI, the tokens issued so far to Subject, or, with neither, all tokens issued so far.
type TokenRevocation struct {
	TokenCutoff
	Subject   *string    `json:"subject,omitzero" minLength:"1" maxLength:"512"`
	JTI       *string    `json:"jti,omitzero" minLength:"1" doc:"The jti claim; for Entra ID, the uti claim."`
	ExpiresAt *time.Time `json:"expires_at,omitzero" doc:"When the token expires. Required with jti."`
}

// SessionRevocation revokes a token that Queengate signed, and the tokens that name it as their session.
type SessionRevocation struct {
	JTI       string    `json:"jti" minLength:"1" maxLength:"255"`
	ExpiresAt time.Time `json:"expires_at"`
}
