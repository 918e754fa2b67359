package wire

import (
	"time"

	"github.com/google/uuid"
)

// Price is what one cluster on a plan costs. Amounts of money are exact decimal strings in the currency's main unit.
type Price struct {
	Currency           string `json:"currency,omitzero" doc:"ISO 4217 code, such as EUR. Required with any other field."`
	MonthlyFee         string `json:"monthly_fee,omitzero" doc:"Such as \"49.00\"."`
	IncludedMessages   int64  `json:"included_messages,omitzero" doc:"Per month."`
	PerMillionMessages string `json:"per_million_messages,omitzero" doc:"Beyond the included ones. Up to six decimals."`
	IncludedBytes      int64  `json:"included_bytes,omitzero" doc:"Stored for a whole month."`
	PerGiBMonth        string `json:"per_gib_month,omitzero" doc:"Beyond the included bytes. Up to six decimals."`
}

// PlanPeriod is a span of time in which a cluster had one plan at one price.
type PlanPeriod struct {
	ID    int64      `json:"id"`
	Plan  string     `json:"plan"`
	Price *Price     `json:"price,omitzero"`
	From  time.Time  `json:"from"`
	To    *time.Time `json:"to" doc:"Null for the current one."`
}

// Statement is what a tenant owes for one month in one currency, before tax. It never changes.
type Statement struct {
	ID         uuid.UUID       `json:"id"`
	Tenant     string          `json:"tenant"`
	TenantID   uuid.UUID       `json:"tenant_id"`
	ExternalID string          `json:"external_id,omitzero" doc:"The tenant's, when the statement was issued."`
	Month      string          `json:"month" doc:"Such as 2030-01."`
	TimeZone   string          `json:"time_zone"`
	From       time.Time       `json:"from"`
	To         time.Time       `json:"to" doc:"Exclusive."`
	Currency   string          `json:"currency"`
	Total      string          `json:"total" doc:"The sum of the lines' amounts."`
	Lines      []StatementLine `json:"lines,omitzero" doc:"Absent in lists."`
	IssuedAt   time.Time       `json:"issued_at"`
}

// StatementLine is one charge. Amount is (Quantity - Included) × UnitPrice / Per, at least zero. A cluster's lines of one kind
// are rounded to the currency's minor unit together, so that they add up to their exact sum, rounded half up. An adjustment
// holds the changes in the quantity, the included quantity and the amount of the line that it adjusts.
type StatementLine struct {
	Kind      string    `json:"kind" enum:"fee,messages,storage"`
	Adjusts   string    `json:"adjusts,omitzero" doc:"For usage that arrived late: the earlier month in which it occurred."`
	Cluster   string    `json:"cluster"`
	ClusterID uuid.UUID `json:"cluster_id"`
	Plan      string    `json:"plan"`
	PeriodID  int64     `json:"period_id" doc:"The entry of the cluster's plan history."`
	From      time.Time `json:"from"`
	To        time.Time `json:"to"`
	Quantity  int64     `json:"quantity" doc:"Seconds, messages or byte-months."`
	Included  int64     `json:"included" doc:"This line's part of what the cluster has included in the month. Negative in an adjustment if late usage at a higher price took it."`
	UnitPrice string    `json:"unit_price"`
	Per       int64     `json:"per" doc:"The quantity that unit_price buys: the seconds of the month, a million or a GiB."`
	Amount    string    `json:"amount"`
	Pooled    bool      `json:"pooled,omitzero" doc:"Absent on older statements, where each line had only its own share of the included amounts."`
}

// TenantCost is a tenant's current month.
type TenantCost struct {
	Month    string      `json:"month"`
	TimeZone string      `json:"time_zone"`
	From     time.Time   `json:"from"`
	To       time.Time   `json:"to"`
	Totals   []CostTotal `json:"totals" doc:"One per currency. Empty if the tenant has had no price this month."`
}

// CostTotal is the part of a TenantCost in one currency.
type CostTotal struct {
	Currency string          `json:"currency"`
	Total    string          `json:"total" doc:"So far."`
	Forecast string          `json:"forecast" doc:"For the whole month, at the message rate of the last seven days and the current storage."`
	Lines    []StatementLine `json:"lines"`
}

// PlanOffer is a plan as tenants see it.
type PlanOffer struct {
	Code     string          `json:"code"`
	Name     string          `json:"name"`
	Price    *Price          `json:"price,omitzero"`
	Limits   Limits          `json:"limits"`
	Features map[string]bool `json:"features"`
	Current  bool            `json:"current,omitzero" doc:"Whether the cluster has this plan."`
}

// PlanSwitchPreview predicts the effects of moving a cluster to a self-service plan now.
type PlanSwitchPreview struct {
	Obstacle string       `json:"obstacle,omitzero" doc:"Why the change would be refused."`
	Currency string       `json:"currency,omitzero" doc:"Absent, like before and after, unless the plans' costs can be compared."`
	Before   CostEstimate `json:"before,omitzero"`
	After    CostEstimate `json:"after,omitzero"`
	Limits   PlanPreview  `json:"limits"`

	PaymentRequired bool `json:"payment_required,omitzero" doc:"The only obstacle is that the tenant must visit the payment page first."`
}

// CostChange is what one cluster would cost in one currency, without and with a change.
type CostChange struct {
	Cluster  string       `json:"cluster" doc:"Slug."`
	Tenant   string       `json:"tenant"`
	Currency string       `json:"currency"`
	Before   CostEstimate `json:"before"`
	After    CostEstimate `json:"after"`
}

// CostEstimate is what one cluster would cost if its usage stays as it is.
type CostEstimate struct {
	ThisMonth string `json:"this_month"`
	FullMonth string `json:"full_month" doc:"A whole month on the plan."`
}

// SignUpLink describes a sign-up link to the owner of its address.
type SignUpLink struct {
	Email      string      `json:"email"`
	SSO        bool        `json:"sso" doc:"The account will use single sign-on, and has no password."`
	HasAccount bool        `json:"has_account" doc:"The address has an account with rights, and cannot sign up."`
	Plans      []PlanOffer `json:"plans"`

	ChangesTenant bool     `json:"changes_tenant,omitzero" doc:"The address has an account that will leave its tenant and get new credentials."`
	TimeZones     []string `json:"time_zones" doc:"The time zones that the tenant can have."`
}

// SignUp creates a tenant, its owner and its first cluster. If the plan needs payment details, the cluster is left out.
type SignUp struct {
	Token    string `json:"token"`
	Name     string `json:"name" doc:"Of the tenant. Its slug is derived from it."`
	Plan     string `json:"plan"`
	TimeZone string `json:"time_zone,omitempty" doc:"Default: UTC."`
	Password string `json:"password,omitempty" doc:"Required unless the link came from single sign-on."`
	Code     string `json:"code,omitempty" doc:"Required if the address has an account with TOTP."`
}
