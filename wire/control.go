package wire

import (
	"time"

	"github.com/google/uuid"
)

// Path prefixes of the control APIs. Their bodies are the types in control*.go. The struct tags beside json are JSON Schema
// rules, which drive both validation and the OpenAPI document; etag:"-" marks a field that changes without an edit.
const (
	AdminPrefix   = "/api/admin/v1"
	ConsolePrefix = "/api/console"
)

// List is one page of a collection.
type List[T any] struct {
	Items []T    `json:"items"`
	Next  string `json:"next,omitzero" doc:"Pass as the after parameter to get the next page. Absent on the last page."`
}

// OK is the response of an action that has no other result.
type OK struct {
	OK bool `json:"ok"`
}

// Limits holds limits by their SQL names, such as max_req_per_sec. A nil value is unlimited and zero blocks.
type Limits map[string]*float64

// Modes holds enforce, shadow or off by the short name of a limit, such as req.
type Modes map[string]string

// Plan is a named set of limits that clusters share.
type Plan struct {
	Code               string          `json:"code"`
	Name               string          `json:"name"`
	CellClass          string          `json:"cell_class"`
	Active             bool            `json:"active" doc:"Whether the plan can be assigned."`
	Limits             Limits          `json:"limits" doc:"Every limit; null is unlimited."`
	Features           map[string]bool `json:"features"`
	Modes              Modes           `json:"modes"`
	UnboundedRetention string          `json:"unbounded_retention"`
	MonthlyBasis       string          `json:"monthly_basis"`
	Price              *Price          `json:"price,omitzero"`
	SelfService        bool            `json:"self_service,omitzero" doc:"Whether tenant admins can switch to and from the plan."`
	Clusters           int             `json:"clusters" etag:"-"`
	CreatedAt          time.Time       `json:"created_at"`
}

// PlanCreate creates a plan. Limits that it leaves out are unlimited.
type PlanCreate struct {
	Code string `json:"code" pattern:"^[a-z]([a-z0-9-]{0,61}[a-z0-9])?$" patternDescription:"1 to 63 lower-case letters, digits or inner hyphens, starting with a letter"`
	PlanPatch
}

// PlanPatch changes the fields of a plan that are set.
type PlanPatch struct {
	Name               *string         `json:"name,omitzero" format:"label"`
	CellClass          *string         `json:"cell_class,omitzero" enum:"shared,dedicated"`
	Active             *bool           `json:"active,omitzero"`
	Limits             Limits          `json:"limits,omitzero" doc:"Merged by name; null lifts a limit."`
	Features           map[string]bool `json:"features,omitzero" doc:"Replaces all features."`
	Modes              Modes           `json:"modes,omitzero" doc:"Replaces all modes."`
	UnboundedRetention *string         `json:"unbounded_retention,omitzero" enum:"allow,ceiling,refuse"`
	MonthlyBasis       *string         `json:"monthly_basis,omitzero" enum:"push,push+delivery"`
	Price              *Price          `json:"price,omitzero" doc:"Merged by field, and applies from now on. Zero or null clears a field, and {} removes the price."`
	ReplacePrice       bool            `json:"replace_price,omitzero" doc:"Clears the fields that price leaves out."`
	SelfService        *bool           `json:"self_service,omitzero"`
}

// Tenant is a customer or team that owns clusters.
type Tenant struct {
	ID         uuid.UUID `json:"id"`
	Slug       string    `json:"slug"`
	Name       string    `json:"name"`
	Status     string    `json:"status"`
	TimeZone   string    `json:"time_zone"`
	ExternalID string    `json:"external_id,omitzero"`
	Clusters   int       `json:"clusters" etag:"-"`
	CreatedAt  time.Time `json:"created_at"`

	StatusReason   string    `json:"status_reason,omitzero"`
	DeleteAt       time.Time `json:"delete_at,omitzero" doc:"When the deletion begins that an owner has scheduled."`
	MaxClusters    int       `json:"max_clusters,omitzero" doc:"Absent if the setting login.max_clusters applies."`
	FirstAdminOwns bool      `json:"first_admin_owns,omitzero" etag:"-" doc:"An invitation or bootstrap that makes a user the only admin of all its clusters also makes them its owner."`
}

// TenantCreate creates a tenant without clusters.
type TenantCreate struct {
	Slug string `json:"slug" format:"slug"`
	TenantPatch
}

// TenantPatch changes the fields of a tenant that are set.
type TenantPatch struct {
	Name       *string `json:"name,omitzero" format:"label"`
	TimeZone   *string `json:"time_zone,omitzero" doc:"IANA time zone in which monthly quotas reset."`
	ExternalID *string `json:"external_id,omitzero" pattern:"^[^\\x00-\\x1f\\x7f-\\x9f]{0,200}$" patternDescription:"up to 200 characters without control characters" doc:"The tenant's id in your billing system, without surrounding white space. An empty string removes it."`

	MaxClusters    *int  `json:"max_clusters,omitzero" minimum:"0" maximum:"1000" doc:"Owners can create clusters up to this number. 0 returns to the setting login.max_clusters."`
	FirstAdminOwns *bool `json:"first_admin_owns,omitzero" doc:"True for a new tenant. With false it has no owner until you name one."`
}

// StatusChange sets the lifecycle state of a tenant or cluster. Deletion has a route of its own.
type StatusChange struct {
	Status string  `json:"status" enum:"active,grace,push_blocked,export_only,paused,suspended"`
	Reason *string `json:"reason,omitzero" pattern:"^[^\\x00-\\x1f\\x7f-\\x9f\u2028\u2029]{0,500}$" patternDescription:"up to 500 characters on one line" doc:"Shown to the tenant's users. It ends with the state, and an empty string removes it."`
}

// Bootstrap creates whatever is missing of a tenant, a cluster, an admin account and a key that may produce, consume, read and administer.
type Bootstrap struct {
	TenantSlug  string `json:"tenant_slug" format:"slug"`
	TenantName  string `json:"tenant_name,omitzero" format:"label"`
	ClusterSlug string `json:"cluster_slug,omitzero" format:"slug" doc:"Default: the tenant's slug."`
	Plan        string `json:"plan,omitzero" doc:"Default: free."`
	Cell        string `json:"cell,omitzero" doc:"Default: the least-loaded cell."`
	AdminEmail  string `json:"admin_email,omitzero" format:"email" maxLength:"254"`
	Password    string `json:"password,omitzero" doc:"Applies only if the account is new."`
	KeyName     string `json:"key_name,omitzero" format:"label" doc:"Default: default."`

	ReclaimEmail bool `json:"reclaim_email,omitzero" doc:"First delete an account with admin_email if only a tenant admin vouches for the address."`
}

// Bootstrapped is the response to Bootstrap.
type Bootstrapped struct {
	TenantID    uuid.UUID `json:"tenant_id"`
	ClusterID   uuid.UUID `json:"cluster_id"`
	UserID      uuid.UUID `json:"user_id,omitzero"`
	Created     bool      `json:"created"`
	Plan        string    `json:"plan" doc:"The plan that the cluster has. An existing cluster keeps its own."`
	Cell        string    `json:"cell" doc:"The cell that the cluster is on."`
	PasswordSet bool      `json:"password_set"`
	CanLogin    bool      `json:"can_login"`
	APIKey      *string   `json:"api_key" doc:"Null if the cluster already has a valid key of that name."`
	Warning     string    `json:"warning,omitzero" doc:"Present if the cluster was created on an oversold cell or with a slug that another tenant had within 30 days, changes who is an admin of every cluster, or exists with another plan or cell than requested. Also if the new password is easy to guess."`
}

// Job is the deletion of a tenant or cluster. It has the id of the tenant or cluster.
type Job struct {
	ID           uuid.UUID    `json:"id"`
	Kind         string       `json:"kind" enum:"delete_tenant,delete_cluster"`
	Target       string       `json:"target" doc:"Slug of the tenant or cluster."`
	State        string       `json:"state" enum:"running,done"`
	Progress     float64      `json:"progress" doc:"From 0 to 1."`
	RowsRemoved  int64        `json:"rows_removed"`
	BytesRemoved int64        `json:"bytes_removed"`
	BytesLeft    int64        `json:"bytes_left"`
	Clusters     []JobCluster `json:"clusters" doc:"Clusters that are not yet deleted."`
	StartedAt    time.Time    `json:"started_at"`
	FinishedAt   *time.Time   `json:"finished_at"`

	Warning string `json:"warning,omitzero" etag:"-" doc:"Only in the response that deletes a cluster, if that makes someone an admin of every cluster."`
}

// JobCluster is the progress of one cluster in a Job.
type JobCluster struct {
	Cluster     string `json:"cluster"`
	Cell        string `json:"cell"`
	State       string `json:"state" enum:"waiting,removing,settling,removed"`
	RowsRemoved int64  `json:"rows_removed"`
	BytesLeft   *int64 `json:"bytes_left"`
	QueuesLeft  *int64 `json:"queues_left"`
	Failure     string `json:"failure,omitzero" doc:"Why the last attempt failed. It is retried."`
}

// AuditFeed is a page of the audit log, in the order in which the entries were stored.
type AuditFeed struct {
	Items  []AuditEntry `json:"items"`
	Cursor string       `json:"cursor" doc:"Pass as the after parameter, now or at any later time, to get the entries that follow."`
	More   bool         `json:"more" doc:"Whether further entries can be read at once."`
}

// AuditEntry is one row of the audit log. Names are absent once the tenant or actor has been deleted.
type AuditEntry struct {
	ID         uuid.UUID      `json:"id"`
	At         time.Time      `json:"at"`
	TenantID   uuid.UUID      `json:"tenant_id,omitzero"`
	Tenant     string         `json:"tenant,omitzero"`
	ClusterID  uuid.UUID      `json:"cluster_id,omitzero"`
	Cluster    string         `json:"cluster,omitzero"`
	Actor      string         `json:"actor" enum:"user,api_key,token,control_plane,system"`
	ActorID    string         `json:"actor_id,omitzero"`
	ActorName  string         `json:"actor_name,omitzero" doc:"Email address of the user, name of the key, or issuer:subject of the token."`
	Action     string         `json:"action"`
	Target     string         `json:"target,omitzero"`
	TargetName string         `json:"target_name,omitzero" doc:"Names an id: the address or name of an existing object, or a webhook's host."`
	Meta       map[string]any `json:"meta"`
}
