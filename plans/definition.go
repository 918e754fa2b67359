package plans

import (
	"cmp"
	"slices"
	"strings"

	"github.com/queengate/queengate/wire"
)

// Definition describes one limit. Loading, overrides, validation, the broker's token, the admin API and the dashboard
// all derive from the table of definitions.
type Definition struct {
	Name    string       `json:"name,omitzero"`    // in modes, errors, headers and metrics; "" for a setting without a mode
	Column  string       `json:"field"`            // in SQL, overrides and the admin API; "" if each API key sets its own
	Burst   string       `json:"burst,omitzero"`   // the column of a rate's burst
	Key     string       `json:"key,omitzero"`     // the limit under which an API key or named rule can have this rate too
	Unit    string       `json:"unit"`             // a rate's unit ends in _per_second
	Label   string       `json:"label"`            // for people
	About   string       `json:"about"`            // what is counted
	Unset   string       `json:"unset,omitzero"`   // what an absent value means, if not unlimited
	Feature wire.Feature `json:"feature,omitzero"` // the plan feature that it limits
	Advice  string       `json:"advice,omitzero"`  // what a tenant can do when the limit refuses a request

	rate   func(*Limits) (perSecond, burst **float64)
	amount func(*Limits) **int64
}

// Definitions returns every limit.
func Definitions() []Definition { return slices.Clone(definitions) }

// Define returns the limit with the given Name.
func Define(name string) (Definition, bool) {
	i := slices.IndexFunc(definitions, func(d Definition) bool { return d.Name == name })
	if i < 0 || name == "" {
		return Definition{}, false
	}
	return definitions[i], true
}

// Rate returns the rate and burst that l sets. Both are nil if it sets none or the limit is not a cluster's rate.
func (d *Definition) Rate(l *Limits) (perSecond, burst *float64) {
	if d.rate == nil {
		return nil, nil
	}
	r, b := d.rate(l)
	return *r, *b
}

// EffectiveBurst returns the burst of the rate, as a cluster with these limits or one of its keys has set it. An unset burst is twice the
// rate, but at least one token, or the cluster's largest payload for the byte rate. A blocked rate has none, or its full bucket would
// still admit requests.
func (d *Definition) EffectiveBurst(perSecond float64, burst *float64, cluster *Limits) float64 {
	switch {
	case perSecond == 0:
		return 0
	case burst != nil:
		return *burst
	}
	least := 1.0
	if largest := cmp.Or(cluster.MaxPayloadBytes, cluster.MaxBodyBytes); largest != nil && d.Name == LimitBytes {
		least = min(max(1, float64(*largest)), maxRate)
	}
	return max(least, 2*perSecond)
}

// Amount returns the count or size that l sets, or nil if it sets none or the limit is a rate.
func (d *Definition) Amount(l *Limits) *int64 {
	if d.amount == nil {
		return nil
	}
	return *d.amount(l)
}

// IsSet reports whether l has a value for the limit.
func (d *Definition) IsSet(l *Limits) bool {
	perSecond, _ := d.Rate(l)
	return perSecond != nil || d.Amount(l) != nil
}

// AtBroker reports whether brokers alone enforce the limit, so that gateways do not know its level.
func (d *Definition) AtBroker() bool { return new(wire.Grants).Field(d.Name) != nil }

// Grants returns the features and limits that brokers enforce for the cluster. Limits that are off are left out.
func (c *Cluster) Grants() wire.Grants {
	lacks := func(f wire.Feature) bool { return !c.Features[string(f)] }
	g := wire.Grants{
		NoKV: lacks(wire.FeatureKV), NoTimers: lacks(wire.FeatureTimers),
		NoStreams: lacks(wire.FeatureStreams), NoEphemeral: lacks(wire.FeatureEphemeral),
	}
	for _, d := range definitions {
		mode := c.Limits.Mode(d.Name)
		if !d.AtBroker() || !d.IsSet(&c.Limits) || mode == Off {
			continue
		}
		*g.Field(d.Name) = *d.amount(&c.Limits)
		if mode == Shadow {
			g.Shadow = strings.TrimSpace(g.Shadow + " " + d.Name)
		}
	}
	return g
}

// limitColumns lists the columns of all limits in table order; rateFields and amountFields map them to fields of Limits.
var limitColumns, rateFields, amountFields = indexColumns()

func indexColumns() (columns []string, rates map[string]func(*Limits) **float64, amounts map[string]func(*Limits) **int64) {
	rates, amounts = map[string]func(*Limits) **float64{}, map[string]func(*Limits) **int64{}
	for _, d := range definitions {
		switch {
		case d.rate != nil:
			columns = append(columns, d.Column, d.Burst)
			rates[d.Column] = func(l *Limits) **float64 { perSecond, _ := d.rate(l); return perSecond }
			rates[d.Burst] = func(l *Limits) **float64 { _, burst := d.rate(l); return burst }
		case d.amount != nil:
			columns = append(columns, d.Column)
			amounts[d.Column] = d.amount
		}
	}
	return columns, rates, amounts
}

// keyColumns lists the columns of the rates that a key can have, each followed by that of its burst.
var keyColumns = func() (columns []string) {
	for _, d := range definitions {
		if d.Key != "" {
			columns = append(columns, d.Column, d.Burst)
		}
	}
	return columns
}()

// leadingLimits is the number of limit columns before the policies in sqlPlans. Saved snapshots fix this order.
const leadingLimits = 15

var sqlPlans = "SELECT code, name, cell_class, active, " + strings.Join(limitColumns[:leadingLimits], ", ") +
	", unbounded_retention, monthly_basis, features, modes, " + strings.Join(limitColumns[leadingLimits:firstLaterLimit], ", ") +
	" FROM queengate.plans"

// scanTargets returns a pointer to the field of each of limitColumns.
func (l *Limits) scanTargets() []any {
	targets := make([]any, len(limitColumns))
	for i, column := range limitColumns {
		if field, ok := rateFields[column]; ok {
			targets[i] = field(l)
		} else {
			targets[i] = amountFields[column](l)
		}
	}
	return targets
}
