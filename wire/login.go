package wire

import "time"

// LoginOptions tells a login page which methods to offer.
type LoginOptions struct {
	SSO               bool   `json:"sso"`
	SSOName           string `json:"sso_name"`
	Mail              bool   `json:"mail"` // invitations and password resets are sent by email
	MinPasswordLength int    `json:"min_password_length"`
	SignUp            bool   `json:"sign_up,omitzero"` // anyone with a verified address can create a tenant

	SupportURL string `json:"support_url,omitzero"`
	TermsURL   string `json:"terms_url,omitzero"`
	Payment    bool   `json:"payment,omitzero"` // there is a payment page, which a tenant must visit before it has a priced plan

	TenantSSO bool `json:"tenant_sso,omitzero"` // tenants can have identity providers of their own
}

// Login is a password login. Code is needed only if the account uses TOTP, and may be a recovery code.
type Login struct {
	Email    string `json:"email"`
	Password string `json:"password"`
	Code     string `json:"code,omitempty"`
}

// Me describes the user of a session.
type Me struct {
	UserID            string      `json:"user_id"`
	Email             string      `json:"email"`
	Name              string      `json:"name"`
	TenantSlug        *string     `json:"tenant_slug"` // null for an operator outside any tenant
	IsOperator        bool        `json:"is_operator"`
	HasLocalPassword  bool        `json:"has_local_password"`
	TOTPEnabled       bool        `json:"totp_enabled"`
	TOTPRemovedAt     time.Time   `json:"totp_removed_at,omitzero"` // when single sign-on turned TOTP off, if it still is
	RecoveryCodesLeft int         `json:"recovery_codes_left"`
	ExpiresAt         time.Time   `json:"expires_at"`
	Clusters          []MeCluster `json:"clusters"` // the first 1,000 by slug; an operator is admin of every cluster
	MoreClusters      bool        `json:"more_clusters"`
	ActingCluster     *MeCluster  `json:"acting_cluster,omitempty"` // named by X-Queen-Act-Cluster, if the user has a role there
	ActClusterHeader  string      `json:"act_cluster_header"`
	Billing           bool        `json:"billing,omitzero"` // there are costs or self-service plans that the user may see

	Owner          bool      `json:"owner,omitzero"`            // of the user's tenant
	TenantAdmin    bool      `json:"tenant_admin,omitzero"`     // the user is an admin of all its clusters
	PaymentMissing bool      `json:"payment_missing,omitzero"`  // the tenant must visit the payment page before it has a priced plan
	TenantDeleteAt time.Time `json:"tenant_delete_at,omitzero"` // set while the account is being closed

	TenantRequiresTOTP bool `json:"tenant_requires_totp,omitzero"`
	TOTPSetupRequired  bool `json:"totp_setup_required,omitzero"` // the user has no access, and Clusters is empty, until TOTP is on

	ServiceRequiresTOTP bool `json:"service_requires_totp,omitzero"` // the user is an operator, and operators need a second factor
	RecoveryLogin       bool `json:"recovery_login,omitzero"`        // this session can turn TOTP off or replace the recovery codes without a code

	SSOLoginURL string `json:"sso_login_url,omitzero"` // set if the tenant has its own provider, which the user can link
	SSOLinked   bool   `json:"sso_linked,omitzero"`    // the user has linked that provider
	SSOSession  bool   `json:"sso_session,omitzero"`   // this session came through that provider
	SSORequired bool   `json:"sso_required,omitzero"`  // the tenant requires that provider, except of owners with TOTP

	LastRecoveryOwner bool `json:"last_recovery_owner,omitzero"` // no other owner could log in if that provider failed
}

// MeCluster is a cluster on which the user has a role.
type MeCluster struct {
	ID         string   `json:"id"`
	Slug       string   `json:"slug"`
	Role       string   `json:"role"` // the first of Roles
	Roles      []string `json:"roles"`
	TenantID   string   `json:"tenant_id"`
	TenantSlug string   `json:"tenant_slug"`
	Status     string   `json:"status"`
	CellSlug   string   `json:"cell_slug"`

	StatusReason string    `json:"status_reason,omitzero"` // the operator's, for Status
	DeleteAt     time.Time `json:"delete_at,omitzero"`     // when a scheduled deletion of the cluster or its tenant begins
}

// SessionToken is a short-lived bearer token for the queue routes. It is revoked with its session.
type SessionToken struct {
	Token     string `json:"token"`
	ExpiresIn int    `json:"expires_in"` // seconds
	Scope     string `json:"scope,omitzero" enum:"configuration,configuration:read" doc:"Only on a cluster token that was requested with a scope."`
}

// Session is one login of a user.
type Session struct {
	ID        string    `json:"id"`
	Method    string    `json:"method" enum:"password,sso"`
	Address   string    `json:"address"`
	UserAgent string    `json:"user_agent"`
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`
	Current   bool      `json:"current"`
}

// PasswordChange replaces the password of the logged-in user.
type PasswordChange struct {
	CurrentPassword string `json:"current_password"`
	NewPassword     string `json:"new_password"`
}

// EmailAddress names an account.
type EmailAddress struct {
	Email string `json:"email" format:"email"`
}

// LinkToken is the fragment of an invitation or password reset link.
type LinkToken struct {
	Token string `json:"token"`
}

// SSOLink names the account to link to its tenant's provider: that of an invitation or reset link or, without Token, the session's.
type SSOLink struct {
	Token string `json:"token,omitempty"`
}

// LinkInfo describes a link that can still be used. The tenant, cluster and role are set for an invitation.
type LinkInfo struct {
	Kind        string    `json:"kind" enum:"invite,reset"`
	Email       string    `json:"email"`
	TenantName  string    `json:"tenant_name,omitempty"`
	ClusterSlug string    `json:"cluster_slug,omitempty"`
	Role        string    `json:"role,omitempty"`
	HasAccount  bool      `json:"has_account,omitempty"` // the invited address has an account, whose credentials are needed
	ExpiresAt   time.Time `json:"expires_at"`

	TenantSlug string `json:"tenant_slug,omitzero"`
	IssuedBy   string `json:"issued_by,omitzero"` // an email address, "an admin" or "the operator"; empty if the recipient asked for the link

	ChangesTenant    bool `json:"changes_tenant,omitzero"`     // that account will leave another tenant
	NeedsNewPassword bool `json:"needs_new_password,omitzero"` // someone there may know its password

	TenantSSO   bool `json:"tenant_sso,omitzero"`   // the tenant has its own provider, which the account can link
	SSORequired bool `json:"sso_required,omitzero"` // the account can log in only through that provider
}

// InviteAccept creates the account of an invited user. If the account exists, Password and Code are its current credentials.
type InviteAccept struct {
	Token    string `json:"token"`
	Password string `json:"password"`
	Name     string `json:"name,omitempty"`
	Code     string `json:"code,omitempty"`

	NewPassword string `json:"new_password,omitempty"` // only if LinkInfo.NeedsNewPassword
}

// PasswordReset sets a password with a reset link.
type PasswordReset struct {
	Token    string `json:"token"`
	Password string `json:"password"`
}

// TOTPSetup starts TOTP enrollment. An account without a password sends an empty one, and needs a fresh login.
type TOTPSetup struct {
	Password string `json:"password"`
}

// TOTPSecret is the secret for an authenticator app, in three forms.
type TOTPSecret struct {
	Secret string `json:"secret"`  // base32
	URI    string `json:"uri"`     // otpauth:
	QRCode string `json:"qr_code"` // a PNG as a data: URL
}

// TOTPCode is the six-digit code of an authenticator app or, once TOTP is on, a recovery code.
type TOTPCode struct {
	Code string `json:"code"`
}

// TOTPDisable turns TOTP off.
type TOTPDisable struct {
	Password string `json:"password"`
	Code     string `json:"code" required:"false" doc:"Not needed while /auth/me has recovery_login."`
}

// SSORedirect is the identity provider's address that the browser must open.
type SSORedirect struct {
	URL string `json:"url"`
}
