package decide

// The values that the script keeps in Redis. Each is a flat MessagePack array of these structs' fields, in order. Gateways of
// different releases read each other's values, so a field may be renamed, but never added or moved. The last field of storedShare
// can go once the last release does not read it.

// storedBucket starts the value of a bucket. Any number of storedLease follow it.
type storedBucket struct {
	Level     int64 // without leased tokens; negative in debt
	Remainder int64 // refill that has not yet added up to a unit of Level, in millionths of that unit
	At        int64 // the time of Level
	PerSecond int64 // the plan at the last call
	Burst     int64

	Backlog, BacklogAt       int64 // tokens that refused requests wait for, and as of when; see limit.Backlog
	AckBacklog, AckBacklogAt int64 // the same for acks

	Withheld int64 // refill kept back for gateways whose heartbeat is missing
}

// storedLease is the part of a limit that a gateway may spend without asking. Entries of gateways below 1 have no tokens, and
// their Sequence holds other data: a storedShare for 0, limit.Bucket.Excess for -1, the time of a recall for -2, and the list of
// overflow.lua for -3. Releases keep the entries that they do not know until these expire.
type storedLease struct {
	Gateway  int64
	Tokens   int64
	Expires  int64
	Sequence int64 // of its last renewal
}

// storedShare is an open producers' share.
type storedShare struct {
	Level, Remainder int64
	Capacity         int64
}

// storedReservation is one gateway's reservation of a quota. quotas.lua describes the hash that holds the list.
type storedReservation struct {
	Gateway int64
	Epoch   int64
	Amount  int64
	Expires int64
}
