package wire

import (
	"time"

	"github.com/google/uuid"
)

// FeatureSSO lets a tenant add its own identity provider.
const FeatureSSO Feature = "sso"

// PlanFeatures returns the features that a plan can include. Recorded demand refers to them by position: only append.
func PlanFeatures() []Feature {
	return []Feature{FeatureTraces, FeatureKV, FeatureTimers, FeatureStreams, FeatureEphemeral, FeatureSSO}
}

// Refusal explains why a request was refused. Names and numbers are as they were at that time.
type Refusal struct {
	RequestID string        `json:"request_id"`
	At        time.Time     `json:"at"`
	Code      Code          `json:"code"`
	Status    int           `json:"status" doc:"The HTTP status of the error."`
	Message   string        `json:"message"`
	Source    string        `json:"source" enum:"gateway,broker"`
	Route     string        `json:"route"`
	Tenant    string        `json:"tenant,omitzero"`
	Cluster   string        `json:"cluster,omitzero" doc:"Absent if the credential named no cluster."`
	Plan      string        `json:"plan,omitzero"`
	Key       *RefusedKey   `json:"key,omitzero"`
	Subject   string        `json:"subject,omitzero" doc:"The holder of a token."`
	Reason    TokenReason   `json:"reason,omitzero" doc:"Why a token was refused, such as expired or no_rule."`
	Issuer    string        `json:"issuer,omitzero" doc:"With reason: the name of the issuer that the token claims to be from."`
	Rules     []string      `json:"rules,omitzero" doc:"The rules that the token matches on the cluster, by name or else as rules[0]."`
	KeysError string        `json:"keys_error,omitzero" doc:"With the reason keys_unavailable: why the issuer's keys cannot be fetched."`
	Limit     *RefusedLimit `json:"limit,omitzero" doc:"Absent if the cause was not a limit."`
	Fix       string        `json:"fix" doc:"What would make the request pass."`
	Sampled   bool          `json:"sampled" doc:"Whether refusals of the cluster just before this one were left out."`
	Sampling  string        `json:"sampling" doc:"Which refusals are kept."`
}

// RefusedKey is the API key of a refused request.
type RefusedKey struct {
	ID       uuid.UUID `json:"id"`
	PublicID string    `json:"public_id"`
	Name     string    `json:"name"`
}

// RefusedLimit is a Limit with the JSON names that it has in an error response.
type RefusedLimit struct {
	Name         string  `json:"name"`
	Limit        float64 `json:"limit"`
	Used         float64 `json:"used"`
	Unit         string  `json:"unit"`
	ResetSeconds float64 `json:"reset_s" doc:"Until the request would have fitted; 0 if waiting does not help."`
}

// PlanPreview predicts the effect of a PlanPatch or a ClusterPatch.
type PlanPreview struct {
	From      time.Time    `json:"from" doc:"Start of the replayed period."`
	To        time.Time    `json:"to"`
	Clusters  int          `json:"clusters" doc:"How many clusters the change applies to."`
	Items     []PlanImpact `json:"items" doc:"The limits that would restrict a cluster more than now, ordered by slug."`
	Remaining []PlanImpact `json:"remaining" doc:"The other limits that restrict a cluster now, with the refusals that would remain, which may be none."`
	Costs     []CostChange `json:"costs,omitzero" doc:"If a plan, price or monthly basis changes: the cost of up to 500 clusters, ordered by slug, with one entry per currency."`
	Warnings  []string     `json:"warnings" doc:"Likely mistakes, and what the preview could not check."`
}

// PlanImpact is what one limit would do to a cluster after a change.
type PlanImpact struct {
	Cluster       string    `json:"cluster" doc:"Slug."`
	Tenant        string    `json:"tenant"`
	Limit         string    `json:"limit" doc:"The name of a limit, feature:NAME, or unbounded_retention."`
	Field         string    `json:"field,omitzero" doc:"The limit's field in a plan."`
	Unit          string    `json:"unit"`
	Allowed       float64   `json:"allowed" doc:"After the change, with the cluster's overrides."`
	Unlimited     bool      `json:"unlimited,omitzero" doc:"The limit would no longer be enforced; allowed is then 0."`
	Peak          float64   `json:"peak" doc:"The busiest second, the largest size, or the current count."`
	OverNow       bool      `json:"over_now" doc:"Whether the cluster already holds more than would be allowed."`
	Refused       int64     `json:"refused" doc:"Requests of the period that would be refused. Not predicted for counts of objects."`
	RefusedBefore int64     `json:"refused_before" doc:"The same under the current plan."`
	Delayed       int64     `json:"delayed" doc:"Requests that would wait under max_delay_ms, and then pass."`
	Seconds       int64     `json:"seconds,omitzero" doc:"Of a rate or parked polls: the seconds with a refusal or delay."`
	LastAt        time.Time `json:"last_at,omitzero" doc:"When the last such request came."`
}

// LimitHistory is the recent demand on one limit of a cluster. Demand includes what the limit refused.
type LimitHistory struct {
	Limit       string           `json:"limit" doc:"Short name, as in modes and error bodies."`
	Allowed     *float64         `json:"allowed" doc:"Today's rate, or number of parked polls. Null if unlimited or off."`
	Burst       *float64         `json:"burst" doc:"Set for a rate that is limited."`
	StepSeconds int64            `json:"step_seconds"`
	Points      []LimitPoint     `json:"points" doc:"One for every step, oldest first, and at most 400. The last is still in progress."`
	Suggested   *LimitSuggestion `json:"suggested" doc:"Null if today's values would refuse nothing in the window. Retries inflate it."`
}

// LimitPoint is one step of a LimitHistory.
type LimitPoint struct {
	At   time.Time `json:"at" doc:"Start of the step."`
	Peak int64     `json:"peak" doc:"The busiest second."`
	Mean float64   `json:"mean" doc:"Per second."`
}

// LimitSuggestion is a round value at which a limit would have refused nothing.
type LimitSuggestion struct {
	_     struct{} `nullable:"true"`
	Rate  float64  `json:"rate" doc:"Per second. For parked, the number of polls."`
	Burst *float64 `json:"burst" doc:"Null for parked."`
}

// LevelsAnswer answers POST /internal/v1/tenants/usage with "levels":true: what each tenant holds, by the name of the limit.
// Ephemeral queues are reported only by the broker that owns them.
type LevelsAnswer struct {
	Levels map[uuid.UUID]map[string]int64 `json:"levels"`
}

// LevelUnbounded is the entry of LevelsAnswer that counts queues without retention.
const LevelUnbounded = "unbounded_retention"
