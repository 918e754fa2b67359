package plans

import (
	"errors"
	"fmt"
	"time"

	"github.com/queengate/queengate/wire"
)

// Mode says what happens when a limit is exceeded.
type Mode uint8

const (
	Enforce Mode = iota // refuse
	Shadow              // let through, count and log what would have been refused
	Off                 // do not check
)

// Names of limits, as used in plans, errors, headers and metrics.
const (
	LimitRequests   = "req"
	LimitMessages   = "msgs"
	LimitBytes      = "bytes"
	LimitDelivery   = "delivery"
	LimitQueues     = "queues"
	LimitPartitions = "partitions"
	LimitPayload    = "payload"
	LimitBatch      = "batch"
	LimitBody       = "body"
	LimitRetention  = "retention"
	LimitParked     = "parked"
	LimitStorage    = "storage"
	LimitMonth      = "month"
	LimitKVReads    = "kv_reads"
	LimitKVWrites   = "kv_writes"
	LimitSchedules  = "schedules"

	LimitKeyRequests = "key_req" // of one API key or named rule
	LimitKeyMessages = "key_msgs"
	LimitKeyBytes    = "key_bytes"
)

// Limits are a cluster's effective limits: its plan plus its overrides. nil means unlimited, zero means blocked.
// A cluster's bursts are never nil when their rate is set; see Definition.EffectiveBurst.
type Limits struct {
	RequestsPerSecond     *float64
	RequestsBurst         *float64
	MessagesPerSecond     *float64
	MessagesBurst         *float64
	BytesPerSecond        *float64 // of payloads
	BytesBurst            *float64
	DeliveryPerSecond     *float64 // nil: deliveries are debited from the message rate
	DeliveryBurst         *float64
	MaxQueues             *int64
	MaxPartitionsPerQueue *int64 // Default is not counted
	MaxParkedPops         *int64
	MaxPayloadBytes       *int64 // raw JSON text of one payload
	MaxBatchItems         *int64
	MaxBodyBytes          *int64
	MaxRetainedBytes      *int64 // docs/reference/limits.md lists what counts
	MaxRetentionSeconds   *int64
	MonthlyMessages       *int64
	MaxDelayMillis        *int64          // how long a request may wait at the gateway for a rate; nil or zero: not at all
	Unbounded             Unbounded       // of queues without retention, under MaxRetentionSeconds
	Basis                 Basis           // of MonthlyMessages
	Zone                  Zone            // of the tenant, whose calendar months count
	Modes                 map[string]Mode // by limit name; absent means Enforce

	KVReadsPerSecond    *float64
	KVReadsBurst        *float64
	KVWritesPerSecond   *float64
	KVWritesBurst       *float64
	MaxKVRows           *int64
	MaxKVBytes          *int64
	MaxTimers           *int64
	TimerHorizonSeconds *int64
	MaxStreamQueries    *int64
	MaxEphemeralBytes   *int64
	MaxEphemeralQueues  *int64
	MaxConsumerGroups   *int64 // distinct names
	MaxSchedules        *int64

	DefaultCompletedRetentionSeconds *int64 // for new queues; nil or zero: none
}

// Mode returns the mode of a limit.
func (l *Limits) Mode(name string) Mode { return l.Modes[name] }

// maxDelayMillis is the largest max_delay_ms that the database accepts. Queen's SDKs time out after 30 seconds.
const maxDelayMillis = 25_000

// MaxDelay returns how long a request may wait at the gateway for a rate; zero means that it is refused at once.
func (l *Limits) MaxDelay() time.Duration {
	if l.MaxDelayMillis == nil {
		return 0
	}
	return time.Duration(min(*l.MaxDelayMillis, maxDelayMillis)) * time.Millisecond
}

// String returns the mode as used in the database, headers and metrics.
func (m Mode) String() string {
	switch m {
	case Shadow:
		return "shadow"
	case Off:
		return "off"
	}
	return "enforce"
}

// definitions is the table of limits. Add rows at the end: saved snapshots hold the columns in this order.
var definitions = []Definition{
	{
		Name: LimitRequests, Column: "max_req_per_sec", Burst: "req_burst", Key: LimitKeyRequests, Unit: "requests_per_second",
		Label: "Request rate", About: "Requests per second",
		Advice: "Retry after Retry-After, and send fewer requests by batching and long polling.",
		rate:   func(l *Limits) (_, _ **float64) { return &l.RequestsPerSecond, &l.RequestsBurst },
	},
	{
		Name: LimitMessages, Column: "max_msgs_per_sec", Burst: "msgs_burst", Key: LimitKeyMessages, Unit: "messages_per_second",
		Label: "Message rate", About: "Messages per second",
		Advice: "Retry after Retry-After, and push more slowly. Deliveries count too, unless the plan has a delivery rate.",
		rate:   func(l *Limits) (_, _ **float64) { return &l.MessagesPerSecond, &l.MessagesBurst },
	},
	{
		Name: LimitDelivery, Column: "max_delivery_per_sec", Burst: "delivery_burst", Unit: "messages_per_second",
		Label: "Delivery rate", About: "Messages delivered per second", Unset: "Shares the message rate",
		Advice: "Retry after Retry-After, and consume more slowly or with fewer groups.",
		rate:   func(l *Limits) (_, _ **float64) { return &l.DeliveryPerSecond, &l.DeliveryBurst },
	},
	{
		Name: LimitKeyRequests, Unit: "requests_per_second",
		Label: "Key or rule request rate", About: "Of one API key or named rule", Unset: "Set per key",
		Advice: "Retry after Retry-After, and send fewer requests with this credential.",
	},
	{
		Name: LimitKeyMessages, Unit: "messages_per_second",
		Label: "Key or rule message rate", About: "Of one API key or named rule", Unset: "Set per key",
		Advice: "Retry after Retry-After, and push more slowly with this credential.",
	},
	{
		Name: LimitQueues, Column: "max_queues", Unit: "queues",
		Label: "Queues", About: "In the cluster",
		Advice: "Delete unused queues.",
		amount: func(l *Limits) **int64 { return &l.MaxQueues },
	},
	{
		Name: LimitPartitions, Column: "max_partitions_per_queue", Unit: "partitions",
		Label: "Partitions", About: "In use per queue",
		Advice: "Reuse partitions, or set a completed retention, since empty partitions do not count.",
		amount: func(l *Limits) **int64 { return &l.MaxPartitionsPerQueue },
	},
	{
		Name: LimitParked, Column: "max_parked_pops", Unit: "polls",
		Label: "Parked polls", About: "Long polls waiting at once",
		Advice: "Run fewer waiting consumers.",
		amount: func(l *Limits) **int64 { return &l.MaxParkedPops },
	},
	{
		Name: LimitPayload, Column: "max_payload_bytes", Unit: "bytes",
		Label: "Payload size", About: "Per message",
		Advice: "Shrink the payload, or store it elsewhere and send a reference.",
		amount: func(l *Limits) **int64 { return &l.MaxPayloadBytes },
	},
	{
		Name: LimitBatch, Column: "max_batch_items", Unit: "items",
		Label: "Batch size", About: "Messages per request",
		Advice: "Split the batch.",
		amount: func(l *Limits) **int64 { return &l.MaxBatchItems },
	},
	{
		Name: LimitBody, Column: "max_body_bytes", Unit: "bytes",
		Label: "Body size", About: "Per request",
		Advice: "Split the request.",
		amount: func(l *Limits) **int64 { return &l.MaxBodyBytes },
	},
	{
		Name: LimitStorage, Column: "max_retained_bytes", Unit: "bytes",
		Label: "Storage", About: "Messages, dead letters, timers, stream state and trace events",
		Advice: "Set or shorten the completed retention, or delete messages, dead letters, timers or unused consumer groups.",
		amount: func(l *Limits) **int64 { return &l.MaxRetainedBytes },
	},
	{
		Name: LimitRetention, Column: "max_retention_seconds", Unit: "seconds",
		Label: "Retention", About: "Longest a queue may set",
		Advice: "Configure the queue with a retention within the limit.",
		amount: func(l *Limits) **int64 { return &l.MaxRetentionSeconds },
	},
	{
		Name: LimitMonth, Column: "monthly_msgs_quota", Unit: "messages",
		Label: "Monthly messages", About: "Per calendar month",
		Advice: "Send no more than the quota has left, or wait for the next calendar month.",
		amount: func(l *Limits) **int64 { return &l.MonthlyMessages },
	},
	{
		Column: "max_delay_ms", Unit: "milliseconds",
		Label: "Throttling delay", About: "Milliseconds a request may wait instead of getting 429", Unset: "Off",
		amount: func(l *Limits) **int64 { return &l.MaxDelayMillis },
	},
	{
		Name: LimitKVReads, Column: "kv_reads_per_sec", Burst: "kv_reads_burst", Unit: "reads_per_second",
		Label: "KV read rate", About: "Reads per second", Feature: wire.FeatureKV,
		Advice: "Retry after Retry-After, and read keys less often.",
		rate:   func(l *Limits) (_, _ **float64) { return &l.KVReadsPerSecond, &l.KVReadsBurst },
	},
	{
		Name: LimitKVWrites, Column: "kv_writes_per_sec", Burst: "kv_writes_burst", Unit: "writes_per_second",
		Label: "KV write rate", About: "Writes per second", Feature: wire.FeatureKV,
		Advice: "Retry after Retry-After, and write keys less often.",
		rate:   func(l *Limits) (_, _ **float64) { return &l.KVWritesPerSecond, &l.KVWritesBurst },
	},
	{
		Name: wire.LimitKVRows, Column: "kv_max_rows", Unit: "keys",
		Label: "KV keys", About: "In the cluster", Feature: wire.FeatureKV,
		Advice: "Delete keys or let them expire.",
		amount: func(l *Limits) **int64 { return &l.MaxKVRows },
	},
	{
		Name: wire.LimitKVBytes, Column: "kv_max_bytes", Unit: "bytes",
		Label: "KV size", About: "Of all entries", Feature: wire.FeatureKV,
		Advice: "Delete keys or store smaller values.",
		amount: func(l *Limits) **int64 { return &l.MaxKVBytes },
	},
	{
		Name: wire.LimitTimers, Column: "max_timers", Unit: "timers",
		Label: "Pending timers", About: "Scheduled and not yet fired", Feature: wire.FeatureTimers,
		Advice: "Cancel timers or wait until some have fired.",
		amount: func(l *Limits) **int64 { return &l.MaxTimers },
	},
	{
		Name: wire.LimitTimerHorizon, Column: "timer_horizon_s", Unit: "seconds",
		Label: "Timer horizon", About: "Longest delay of a timer", Feature: wire.FeatureTimers,
		Advice: "Use a shorter delay.",
		amount: func(l *Limits) **int64 { return &l.TimerHorizonSeconds },
	},
	{
		Name: wire.LimitStreamQueries, Column: "stream_queries", Unit: "queries",
		Label: "Stream queries", About: "Registered in the cluster", Feature: wire.FeatureStreams,
		Advice: "Delete unused stream queries.",
		amount: func(l *Limits) **int64 { return &l.MaxStreamQueries },
	},
	{
		Name: wire.LimitEphemeralBytes, Column: "eph_max_bytes", Unit: "bytes",
		Label: "Ephemeral memory", About: "Size of all ephemeral messages", Feature: wire.FeatureEphemeral,
		Advice: "Consume or reset ephemeral queues.",
		amount: func(l *Limits) **int64 { return &l.MaxEphemeralBytes },
	},
	{
		Name: wire.LimitEphemeralQueues, Column: "eph_max_queues", Unit: "queues",
		Label: "Ephemeral queues", About: "Existing at once", Feature: wire.FeatureEphemeral,
		Advice: "Delete unused ephemeral queues.",
		amount: func(l *Limits) **int64 { return &l.MaxEphemeralQueues },
	},
	{
		Name: wire.LimitGroups, Column: "max_consumer_groups", Unit: "groups",
		Label: "Consumer groups", About: "Distinct names in the cluster",
		Advice: "Delete unused consumer groups, and let the processes of a service share one group.",
		amount: func(l *Limits) **int64 { return &l.MaxConsumerGroups },
	},
	{
		Name: LimitSchedules, Column: "max_schedules", Unit: "schedules",
		Label: "Schedules", About: "In the cluster; never more than 10,000",
		Advice: "Delete unused schedules.",
		amount: func(l *Limits) **int64 { return &l.MaxSchedules },
	},
	{
		Column: "default_completed_retention_seconds", Unit: "seconds",
		Label: "Default completed retention", About: "For new queues that set no retention", Unset: "Off",
		amount: func(l *Limits) **int64 { return &l.DefaultCompletedRetentionSeconds },
	},
	{
		Name: LimitBytes, Column: "max_bytes_per_sec", Burst: "bytes_burst", Key: LimitKeyBytes, Unit: "bytes_per_second",
		Label: "Byte rate", About: "Payload bytes pushed per second",
		Advice: "Retry after Retry-After, and push more slowly or send smaller payloads.",
		rate:   func(l *Limits) (_, _ **float64) { return &l.BytesPerSecond, &l.BytesBurst },
	},
	{
		Name: LimitKeyBytes, Unit: "bytes_per_second",
		Label: "Key or rule byte rate", About: "Of one API key or named rule", Unset: "Set per key",
		Advice: "Retry after Retry-After, and push more slowly or send smaller payloads with this credential.",
	},
}

// ByName returns every limit under its name in the database; nil means that it is not set.
func (l *Limits) ByName() map[string]*float64 {
	all := make(map[string]*float64, len(rateFields)+len(amountFields))
	for name, field := range rateFields {
		all[name] = *field(l)
	}
	for name, field := range amountFields {
		all[name] = nil
		if v := *field(l); v != nil {
			all[name] = new(float64(*v))
		}
	}
	return all
}

// The ranges the database accepts; see the domains queengate.rate and queengate.amount.
const (
	maxRate   = 1e9
	maxAmount = 1e15 // exact in a float64
)

// Validate returns all contradictions among the limits, joined. The database refuses such plans, but overrides can still
// produce them; an affected request is then refused permanently (413) instead of being delayed.
func (l *Limits) Validate() error {
	var errs []error
	for name, field := range rateFields {
		if v := *field(l); v != nil && !(*v >= 0 && *v <= maxRate) {
			errs = append(errs, fmt.Errorf("%s = %v: want 0..%g or none", name, *v, float64(maxRate)))
		}
	}
	for name, field := range amountFields {
		if v := *field(l); v != nil && (*v < 0 || *v > maxAmount) {
			errs = append(errs, fmt.Errorf("%s = %d: want 0..%g or none", name, *v, float64(maxAmount)))
		}
	}
	if v := l.MaxDelayMillis; v != nil && *v > maxDelayMillis {
		errs = append(errs, fmt.Errorf("max_delay_ms = %d: want 0..%d or none", *v, maxDelayMillis))
	}
	for _, d := range definitions {
		if rate, burst := d.Rate(l); positive(rate) && below(burst, 1) {
			errs = append(errs, fmt.Errorf("%s = %g: want at least 1, or nothing can pass", d.Burst, *burst))
		}
	}
	if positive(l.MessagesPerSecond) && l.MaxBatchItems != nil && below(l.MessagesBurst, float64(*l.MaxBatchItems)) {
		errs = append(errs, fmt.Errorf("msgs_burst = %g: want at least max_batch_items = %d, or a legal batch can never pass",
			*l.MessagesBurst, *l.MaxBatchItems))
	}
	if positive(l.BytesPerSecond) && l.MaxPayloadBytes != nil && below(l.BytesBurst, float64(*l.MaxPayloadBytes)) {
		errs = append(errs, fmt.Errorf("bytes_burst = %.0f: want at least max_payload_bytes = %d, or a legal message can never pass",
			*l.BytesBurst, *l.MaxPayloadBytes))
	}
	if l.MaxPayloadBytes != nil && l.MaxBodyBytes != nil && *l.MaxPayloadBytes > *l.MaxBodyBytes {
		errs = append(errs, fmt.Errorf("max_body_bytes = %d: want at least max_payload_bytes = %d", *l.MaxBodyBytes, *l.MaxPayloadBytes))
	}
	return errors.Join(errs...)
}

func positive(v *float64) bool             { return v != nil && *v > 0 }
func below(v *float64, bound float64) bool { return v != nil && *v < bound }

// fillBursts sets every rate's burst. An unlimited rate has none.
func (l *Limits) fillBursts() {
	for _, d := range definitions {
		if d.rate == nil {
			continue
		}
		if rate, burst := d.rate(l); *rate == nil {
			*burst = nil
		} else {
			*burst = new(d.EffectiveBurst(**rate, *burst, l))
		}
	}
}
