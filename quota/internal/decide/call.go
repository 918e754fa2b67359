package decide

import "time"

// Each release runs its own script, so the structs of this file may change freely. A field is an int64, a bool, a struct or a
// slice of structs; in a call also a timeline as a slice of int64. A struct with the zero value is not sent, and is false in Lua.

// MaxAmount bounds the amounts of a call, so that the script's sums are exact. It is a billion tokens, the most that a plan has.
const MaxAmount = 1e15

// MaxLeaseTTL is the longest time for which Redis keeps a lease or a gateway's poll slots without a renewal.
const MaxLeaseTTL = 15 * time.Second

// Mode says how a limit applies to the request.
type Mode int64

// The modes.
const (
	Skip    Mode = iota // the request does not use the limit
	Enforce             // a request over the limit is refused
	Shadow              // a request over the limit is reported, and passes
)

// Keys names the Redis keys that start the script's KEYS. The bucket of each Call.Rates follows, and then the set of partitions
// of each Names.Queues.
type Keys struct {
	Slots       string
	SlotHolders string // gateways that hold poll slots
	OwnSlots    string // this gateway's slots; ends with its name
	NamesState  string // whether the names have been listed, and their generation
	Queues      string
	Storage     string
	Month       string
}

// Call is one request of a cluster, with the gateway's unreported updates. It also carries the plan's limits, so a change of
// plan needs no write to Redis.
type Call struct {
	Admit bool // if the request passes, it takes its amounts

	LeaseTTL    int64 // of the leases that the call renews
	RecallWait  int64 // for how long after a recall the request waits for the leases; 0 decides it without them
	Predecessor int64 // a crashed gateway, whose leases and poll slots end now; 0 if there is none

	// Buckets refill at Connected/Gateways of their rates. The rest is withheld, because degraded gateways spend it themselves.
	Connected, Gateways int64
	ReleaseWithheld     bool // the missing gateways were dead, so the tokens withheld for them are unspent

	// The limits, in the order of evaluation.
	Rates   []Rate
	Names   Names
	Slots   Quota
	Storage Quota
	Month   Quota
}

// Rate is the part of a call that concerns one token bucket.
type Rate struct {
	// The plan.
	PerSecond     int64
	Burst         int64
	Floor         int64 // the lowest level that debt may reach
	ShareCapacity int64 // the level of a full producers' share; 0 if the bucket can have none
	PerKey        bool  // the bucket is an API key's, not the cluster's
	DebitedLater  bool  // admission takes nothing: the delivery rate is charged through Update.Debit

	// The request.
	Mode      Mode
	Amount    int64 // the tokens that it takes
	Excess    int64 // what it adds to limit.Bucket.Excess; if positive, it must wait for the earlier excess too
	Need      int64 // the level at which it passes: below Amount if it may go into debt, above if retries have priority
	ShareNeed int64 // the same for the producers' share; 0 if it may not use the share
	Ack       bool  // if refused, it joins the backlog of acks
	TooLarge  bool  // it exceeds the burst, so waiting cannot help

	Update Update
	Lease  Lease
}

// Update is what a gateway has to report about a bucket since its last call.
type Update struct {
	Refund    int64 // tokens of requests that took no effect
	Debit     int64 // tokens spent without Redis and without a lease
	Excess    int64 // added without asking Redis; negative for a request that took no effect
	Backlog   int64 // tokens of requests refused without asking Redis
	OpenShare bool  // open the producers' share, or keep it open

	HasCeiling bool
	Ceiling    int64 // after degraded mode, the gateway's estimate of the level; a higher level is lowered to it, before Debit
}

// Lease renews, resizes or returns the gateway's lease of one limit.
type Lease struct {
	Sequence int64   // rises with each renewal; never 0
	Left     int64   // the unspent part
	Keep     int64   // the part of Left that the gateway may go on spending; the rest is returned
	Wanted   int64   // the size to top it up to
	Spends   []int64 // of a rate since the last renewal, as limit.Timeline.Take returns them
}

// Names asks for room for queues and partitions that may be new. The names themselves end the script's ARGV: each queue, followed
// by its partitions.
type Names struct {
	QueueMode     Mode
	MaxQueues     int64
	PartitionMode Mode
	MaxPartitions int64 // per queue
	Queues        []Queue
}

// Queue describes one queue of Names.
type Queue struct {
	Partitions int64 // how many names follow the queue's in ARGV
}

// Quota is the part of a call that concerns poll slots, storage in bytes, or the month in messages.
type Quota struct {
	Mode   Mode
	Limit  int64
	Amount int64 // what the request reserves

	// The gateway's reservation covers its requests in flight, and its lease.
	Epoch          int64 // rises after a failed call, and whenever Reserved is certain; never 0
	ReservedChange int64 // since the last call
	Reserved       int64 // the whole reservation, which applies if Redis has none of this epoch
	Lease          Lease
	LeaseDivisor   int64 // the lease is topped up to at most the remaining quota divided by this

	// MinUsage is a lower bound of the usage. For storage it is the gateway's estimate after degraded mode, to which the usage is
	// raised. For the month it is the total in the control database, below which the usage counts as unknown.
	MinUsage int64

	// Poll slots only.
	UntilFree int64 // until the first deadline of the gateway's parked polls
	Timeout   int64 // until the request's deadline

	// Storage only.
	Stored []int64 // the bytes stored since the last call, as limit.Timeline.Take returns them
	Block  bool    // after degraded mode: the gateway has blocked pushes

	// Month only.
	OwnUsage int64 // all that this gateway has counted in the month; 0 if it does not know yet
}

// Limited reports whether the call carries the quota.
func (q *Quota) Limited() bool { return q.Epoch != 0 }

// Reply describes the limits of a call after its updates, and before its request took anything. Go runs its own rules over
// this state to build errors, waits and headers. Leases count as available, unless the request is over their limit.
type Reply struct {
	Refused   bool // the request took nothing, because it is over an enforced limit or Recalling is set
	Recalling bool // the request is undecided, and must be sent again when recalled leases have been returned

	Rates   []RateReply // in the order of Call.Rates
	Names   NamesReply
	Slots   QuotaReply
	Storage QuotaReply
	Month   QuotaReply
}

// RateReply is the state of a bucket.
type RateReply struct {
	Over       bool
	Level      int64
	Excess     int64
	Remainder  int64 // as in storedBucket
	RefillRate int64 // per second; below the plan's while tokens are withheld
	Backlog    int64 // tokens that refused requests wait for
	AckBacklog int64 // the same for acks
	ShareLevel int64
	ShareTTL   int64 // until the producers' share closes; 0 if it is closed
	Lease      LeaseReply
}

// LeaseReply is the result of a Lease.
type LeaseReply struct {
	Granted  int64 // added to Lease.Keep
	Recalled bool  // the gateway must return the lease
}

// NamesReply holds the counts of queues and partitions.
type NamesReply struct {
	Known      bool  // Redis has the cluster's names; otherwise it has counted and reserved nothing
	Generation int64 // rises whenever a queue is deleted

	QueuesOver bool
	Queues     int64 // existing or reserved
	NewQueues  int64 // that the request adds

	PartitionsOver bool
	Partitions     int64 // of the request's fullest queue, including new ones
	GrowsTo        int64 // the same among the queues that get new partitions; 0 if none does
}

// QuotaReply is the state of a Quota.
type QuotaReply struct {
	Over      bool
	Known     bool  // the usage has been measured or loaded; otherwise Redis has only what gateways reported
	Taken     int64 // the usage plus the other gateways' requests in flight
	Blocked   bool  // storage only: pushes are blocked until the usage falls
	OwnUsage  int64 // month only: this gateway's part of the usage
	UntilFree int64 // poll slots only: until the first deadline at another gateway
	Drift     int64 // what Redis had reserved for this gateway, less Quota.Reserved, if it has replaced that
	Lease     LeaseReply
}
