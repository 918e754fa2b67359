package wire

// The bounds both sides apply to what a client sends. They are properties of the protocol, not of a
// plan: what exceeds them is malformed and answered 400, whatever the tenant pays.
const (
	MaxNesting            = 64    // levels of arrays and objects in a request body
	MaxNameBytes          = 512   // queue, partition and consumer group names, in UTF-8 bytes
	MaxTransactionIDBytes = 65535 // a segment frame stores its length in 16 bits
)

// Limits of the lists in a request. A transaction may hold MaxPushItems messages and MaxAcks acknowledgements.
const (
	MaxPushItems = 50_000 // a plan's max_batch_items can only lower it
	MaxAcks      = 10_000 // as many as one pop delivers

	maxOperations     = MaxPushItems + MaxAcks
	maxRequiredLeases = MaxAcks
)

// DefaultPartition is the partition of an item that names none.
const DefaultPartition = "Default"

// QueueModeGroup is the consumer group of pops and acks that name none: one shared cursor per partition.
const QueueModeGroup = "__QUEUE_MODE__"

// TimerGroup is the group under which timers that could not fire are dead letters; no consumer may bear the name, and
// none of its letters can return to the log.
const TimerGroup = "__timer__"
