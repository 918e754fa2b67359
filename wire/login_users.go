package wire

import (
	"time"

	"github.com/google/uuid"
)

// User is an account. It belongs to one tenant; an operator may belong to none.
type User struct {
	ID               string     `json:"id"`
	Email            string     `json:"email"`
	Name             string     `json:"name"`
	TenantID         *string    `json:"tenant_id"`
	TenantSlug       *string    `json:"tenant_slug"`
	IsOperator       bool       `json:"is_operator"`
	HasLocalPassword bool       `json:"has_local_password"`
	TOTPEnabled      bool       `json:"totp_enabled"`
	SSOLinked        bool       `json:"sso_linked"`
	CreatedAt        time.Time  `json:"created_at"`
	LastLoginAt      *time.Time `json:"last_login_at" etag:"-"`
	Roles            []UserRole `json:"roles"`
	Link             *Link      `json:"link,omitempty" etag:"-"` // only when the user is created without a password

	Warning string `json:"warning,omitzero" etag:"-" doc:"Present if the user was just created with a password that is easy to guess."`
}

// UserRole is one role of a user on a cluster.
type UserRole struct {
	ClusterID   string `json:"cluster_id"`
	ClusterSlug string `json:"cluster_slug"`
	Role        string `json:"role"`
}

// UserCreate creates an account. Tenant, a slug or id, is required unless IsOperator is set.
type UserCreate struct {
	Email      string `json:"email" format:"email"`
	Name       string `json:"name,omitempty" format:"label"`
	Tenant     string `json:"tenant,omitempty"`
	Password   string `json:"password,omitempty" minLength:"1"`
	IsOperator bool   `json:"is_operator,omitempty"`

	ReclaimEmail bool `json:"reclaim_email,omitzero" doc:"First delete an account with this address if only a tenant admin vouches for the address."`
}

// UserPatch changes the fields that are set.
type UserPatch struct {
	Name       *string `json:"name,omitempty" format:"label"`
	IsOperator *bool   `json:"is_operator,omitempty"`
}

// Link is a single-use link for setting a password. Either it was mailed, or the caller must pass URL on.
type Link struct {
	URL       string    `json:"url,omitempty"`
	Mailed    bool      `json:"mailed"`
	MailError string    `json:"mail_error,omitempty"` // SMTP is configured, but sending failed
	ExpiresAt time.Time `json:"expires_at"`
}

// Member is a user with a role on a cluster.
type Member struct {
	UserID      string     `json:"user_id"`
	Email       string     `json:"email"`
	Name        string     `json:"name"`
	Role        string     `json:"role"` // the first of Roles
	Roles       []string   `json:"roles"`
	TOTPEnabled bool       `json:"totp_enabled"`
	GrantedAt   time.Time  `json:"granted_at"`
	LastLoginAt *time.Time `json:"last_login_at"`
	Owner       bool       `json:"owner,omitzero"` // of the tenant
}

// MemberRemoval is the result of removing a member from a cluster.
type MemberRemoval struct {
	OK   bool     `json:"ok"`
	Keys []APIKey `json:"keys,omitzero" doc:"The member's newest 1,000 active or pending keys. An operator key needs the scope clusters."`

	Webhooks []MemberWebhook `json:"webhooks,omitzero" doc:"Those that were enabled and that the member created or changed."`
	Issuers  []MemberIssuer  `json:"issuers,omitzero" doc:"Those that were enabled and that the member created or changed."`
}

// MemberIssuer is an issuer whose tokens a member may be able to get.
type MemberIssuer struct {
	Name   string `json:"name"`
	Active bool   `json:"active"`
}

// MemberWebhook is a webhook whose receiver a member may control.
type MemberWebhook struct {
	ID     uuid.UUID `json:"id"`
	URL    string    `json:"url"`
	Active bool      `json:"active"`
}

// MemberGrant replaces the roles that a user of the tenant has on a cluster. Set either Role or Roles.
type MemberGrant struct {
	Email string   `json:"email" format:"email"`
	Role  string   `json:"role,omitempty" enum:"admin,producer,consumer,viewer"`
	Roles []string `json:"roles,omitempty" enum:"admin,producer,consumer,viewer" minItems:"1" maxItems:"4"`
}

// InviteCreate invites someone to a cluster.
type InviteCreate struct {
	Email string `json:"email" format:"email"`
	Role  string `json:"role" enum:"admin,producer,consumer,viewer"`
	TTL   int    `json:"ttl,omitempty" minimum:"1" maximum:"2592000"` // seconds; 7 days by default
}

// Invite is an invitation. With status "added" the user already belonged to the tenant and received the role at once;
// there is then no ID, and a link only if the user has no way to log in.
type Invite struct {
	ID        string    `json:"id,omitempty"`
	Email     string    `json:"email"`
	Role      string    `json:"role"`
	Status    string    `json:"status" enum:"pending,added"`
	CreatedAt time.Time `json:"created_at,omitzero"`
	ExpiresAt time.Time `json:"expires_at,omitzero"`
	Link      *Link     `json:"link,omitempty"` // only when the invitation is created
}
