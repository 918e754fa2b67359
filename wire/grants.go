package wire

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
}

// Require returns a FeatureGated error if the plan does not include f. Only writes need a feature: existing data can
// still be read and deleted after it is withdrawn.
func (g Grants) Require(f Feature) error {
	if f == FeatureKV && g.NoKV || f == FeatureTimers && g.NoTimers ||
		f == FeatureStreams && g.NoStreams || f == FeatureEphemeral && g.NoEphemeral {
		return Errorf(FeatureGated, "the plan does not include %s", f)
	}
	return nil
}
