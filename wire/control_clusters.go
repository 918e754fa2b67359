package wire

import (
	"time"

	"github.com/google/uuid"
)

// Cluster is a namespace of queues with a plan.
type Cluster struct {
	ID                 uuid.UUID `json:"id"`
	Slug               string    `json:"slug"`
	TenantID           uuid.UUID `json:"tenant_id"`
	Tenant             string    `json:"tenant"`
	BrokerTenant       uuid.UUID `json:"broker_tenant_uuid"`
	Plan               string    `json:"plan"`
	Cell               string    `json:"cell"`
	Status             string    `json:"status"`
	TenantStatus       string    `json:"tenant_status" etag:"-" doc:"The stricter of the two states applies."`
	Overrides          Limits    `json:"overrides"`
	Modes              Modes     `json:"modes"`
	UnboundedRetention string    `json:"unbounded_retention"`
	MonthlyBasis       string    `json:"monthly_basis"`
	Spread             int       `json:"spread"`
	CORSOrigins        []string  `json:"cors_origins"`
	CreatedAt          time.Time `json:"created_at"`
	Warning            string    `json:"warning,omitzero" etag:"-" doc:"Only in the response that creates the cluster or undoes its deletion: its cell is oversold, another tenant had its slug within 30 days, or it changes who is an admin of every cluster."`

	StatusReason string    `json:"status_reason,omitzero"`
	DeleteAt     time.Time `json:"delete_at,omitzero" doc:"When the deletion begins that an owner has scheduled for this cluster."`
}

// ClusterCreate creates a cluster. The default plan is free.
type ClusterCreate struct {
	Tenant string `json:"tenant" doc:"Slug or id."`
	Slug   string `json:"slug" format:"slug"`
	Cell   string `json:"cell,omitzero" doc:"Default: the least-loaded active cell of the plan's class."`
	ClusterPatch

	NewTenant *TenantPatch `json:"new_tenant,omitzero" doc:"Also creates the tenant, with these fields. Needs the scope tenants."`
}

// ClusterPatch changes the fields of a cluster that are set.
type ClusterPatch struct {
	Plan               *string  `json:"plan,omitzero"`
	Overrides          Limits   `json:"overrides,omitzero" doc:"Replaces all overrides; null is unlimited."`
	Modes              Modes    `json:"modes,omitzero" doc:"Replaces all modes."`
	UnboundedRetention *string  `json:"unbounded_retention,omitzero" enum:"inherit,allow,ceiling,refuse"`
	MonthlyBasis       *string  `json:"monthly_basis,omitzero" enum:"inherit,push,push+delivery"`
	Spread             *int     `json:"spread,omitzero" minimum:"1" maximum:"256"`
	CORSOrigins        []string `json:"cors_origins,omitzero"`
}

// PlanChange assigns a plan to a cluster.
type PlanChange struct {
	Plan string `json:"plan"`
}

// ClusterSettings is the part of a cluster that its own admins may change.
type ClusterSettings struct {
	CORSOrigins []string `json:"cors_origins" doc:"Origins of web pages that may call the queue API."`
}

// EffectiveLimits is a cluster's plan with its overrides applied, and how much of it is in use.
type EffectiveLimits struct {
	Cluster            string          `json:"cluster"`
	Plan               string          `json:"plan"`
	Status             string          `json:"status" doc:"The stricter of the cluster's and the tenant's state."`
	Limits             Limits          `json:"limits"`
	PlanLimits         Limits          `json:"plan_limits"`
	Overrides          Limits          `json:"overrides"`
	Features           map[string]bool `json:"features"`
	UnboundedRetention string          `json:"unbounded_retention"`
	MonthlyBasis       string          `json:"monthly_basis"`
	Levels             []LimitLevel    `json:"levels"`
	Partial            bool            `json:"partial" doc:"Levels and counts cover only the responding gateway."`
	InFlightBytes      int64           `json:"in_flight_bytes"`
	Month              string          `json:"month" doc:"YYYY-MM in the tenant's time zone."`
	BlockReasons       []string        `json:"block_reasons" doc:"Why pushes are refused: storage, monthly_quota or a lifecycle state."`

	DelayedRefusals int64      `json:"delayed_refusals" doc:"Refusals that were delayed because there were too many."`
	LastDelayedAt   *time.Time `json:"last_delayed_at" doc:"When the last of them was delayed. Null if there is none."`
}

// LimitLevel is the live state of one limit.
type LimitLevel struct {
	Name          string     `json:"name" doc:"Short name, as in modes and error bodies."`
	Field         string     `json:"field,omitzero" doc:"Name in limits. Absent for limits of single keys."`
	Unit          string     `json:"unit"`
	Mode          string     `json:"mode" enum:"enforce,shadow,off"`
	Limit         *float64   `json:"limit" doc:"Null is unlimited."`
	Burst         *float64   `json:"burst" doc:"Set for rates."`
	Used          *float64   `json:"used" doc:"For a rate, the tokens spent of the burst. Null if unknown or not applicable."`
	ResumeAt      *int64     `json:"resume_at,omitzero" doc:"For storage: once it is full, pushes resume when used falls to this."`
	Refused       int64      `json:"refused"`
	Shadowed      int64      `json:"shadowed" doc:"Requests that passed only because of shadow mode."`
	LastRefusedAt *time.Time `json:"last_refused_at"`
}

// ConsoleOverview summarizes a cluster for its members.
type ConsoleOverview struct {
	ID        uuid.UUID       `json:"id"`
	Slug      string          `json:"slug"`
	Tenant    string          `json:"tenant"`
	Status    string          `json:"status"`
	Role      string          `json:"role" doc:"The caller's highest role."`
	Plan      OverviewPlan    `json:"plan"`
	Usage     OverviewUsage   `json:"usage"`
	PushBlock *string         `json:"push_block" doc:"storage, monthly_quota or null."`
	Storage   OverviewStorage `json:"storage"`
	Limits    Limits          `json:"limits"`
	Features  map[string]bool `json:"features"`
	KafkaAddr string          `json:"kafka_addr,omitzero" doc:"The host:port for Kafka clients, if Kafka is on. Without a host, use that of this request."`
}

// OverviewPlan is the plan in a ConsoleOverview.
type OverviewPlan struct {
	Code            string `json:"code"`
	Name            string `json:"name"`
	MonthlyMessages *int64 `json:"monthly_msgs_quota"`
}

// OverviewUsage is the current month in a ConsoleOverview.
type OverviewUsage struct {
	Month    string `json:"month"`
	Messages int64  `json:"msgs"`
}

// OverviewStorage is the storage quota in a ConsoleOverview.
type OverviewStorage struct {
	MaxRetainedBytes *int64 `json:"max_retained_bytes"`
	RetainedBytes    *int64 `json:"retained_bytes" doc:"Null if the cell cannot be reached."`
	OverQuota        bool   `json:"over_quota"`
}
