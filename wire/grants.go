package wire

import (
	"slices"
	"strings"
)

// Plan features for the broker's optional route groups.
const (
	FeatureKV        Feature = "kv"
	FeatureTimers    Feature = "timers"
	FeatureStreams   Feature = "streams"
	FeatureEphemeral Feature = "ephemeral"
)

// Names of the limits in Grants, as they appear in modes and errors.
const (
	LimitKVRows          = "kv_rows"
	LimitKVBytes         = "kv_bytes"
	LimitTimers          = "timers"
	LimitTimerHorizon    = "timer_horizon"
	LimitStreamQueries   = "stream_queries"
	LimitEphemeralBytes  = "eph_bytes"
	LimitEphemeralQueues = "eph_queues"
	LimitGroups          = "groups"
)

// Grants holds the plan features and limits that a broker enforces. It travels in the gateway's token. A nil limit is
// unlimited and zero allows nothing. The zero value allows everything, as a standalone broker does.
type Grants struct {
	NoKV        bool `json:"nkv,omitzero"`
	NoTimers    bool `json:"ntm,omitzero"`
	NoStreams   bool `json:"nst,omitzero"`
	NoEphemeral bool `json:"nep,omitzero"`

	KVRows              *int64 `json:"kvr,omitzero"`
	KVBytes             *int64 `json:"kvb,omitzero"`
	Timers              *int64 `json:"tmn,omitzero"`
	TimerHorizonSeconds *int64 `json:"tmh,omitzero"`
	StreamQueries       *int64 `json:"stq,omitzero"`
	EphemeralBytes      *int64 `json:"epb,omitzero"`
	EphemeralQueues     *int64 `json:"epq,omitzero"`
	Groups              *int64 `json:"grp,omitzero"`

	Shadow string `json:"shd,omitzero"` // names of the set limits that are in shadow mode, separated by spaces
}

// Require returns a FeatureGated error if the plan does not include f. Only writes need a feature: existing data can
// still be read and deleted after it is withdrawn.
func (g Grants) Require(f Feature) error {
	if f == FeatureTimers && g.NoTimers {
		return Errorf(FeatureGated, "the plan does not include timers, which a delayed push also needs")
	}
	if f == FeatureKV && g.NoKV || f == FeatureStreams && g.NoStreams || f == FeatureEphemeral && g.NoEphemeral {
		return Errorf(FeatureGated, "the plan does not include %s", f)
	}
	return nil
}

// Field returns the field of the named limit, or nil if brokers do not enforce it.
func (g *Grants) Field(name string) **int64 {
	switch name {
	case LimitKVRows:
		return &g.KVRows
	case LimitKVBytes:
		return &g.KVBytes
	case LimitTimers:
		return &g.Timers
	case LimitTimerHorizon:
		return &g.TimerHorizonSeconds
	case LimitStreamQueries:
		return &g.StreamQueries
	case LimitEphemeralBytes:
		return &g.EphemeralBytes
	case LimitEphemeralQueues:
		return &g.EphemeralQueues
	case LimitGroups:
		return &g.Groups
	}
	return nil
}

// Lift removes a limit that a request has exceeded if it is in shadow mode, and reports whether it did.
func (g *Grants) Lift(name string) bool {
	field := g.Field(name)
	if field == nil || *field == nil || !slices.Contains(strings.Fields(g.Shadow), name) {
		return false
	}
	*field = nil
	return true
}

// Lifted returns the names of the limits that Lift has removed, separated by spaces.
func (g *Grants) Lifted() (names string) {
	for name := range strings.FieldsSeq(g.Shadow) {
		if field := g.Field(name); field != nil && *field == nil {
			names += " " + name
		}
	}
	return strings.TrimSpace(names)
}
