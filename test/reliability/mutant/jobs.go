package mutant

const (
	spans    = "migrations/broker/routines/spans.sql"
	spansAck = "migrations/broker/routines/spans_ack.sql"
)

// jobMutants break the leases and acks of unordered queues.
var jobMutants = []Mutant{
	{
		"unordered: a failure drops the rest of its batch",
		edit(spansAck, ", (greatest(d.at, d.top) + 1, s.last_offset, false)", ""),
		caughtBy("W12", "J1"),
	},
	{
		"unordered: an extension succeeds but keeps the old expiry",
		edit(spans, "SET due = greatest(x.due, clock_timestamp() +", "SET due = least(x.due, clock_timestamp() +"),
		caughtBy("W12", "J2"),
	},
	{
		"unordered: a failure returns the completed jobs of its batch",
		edit(spansAck, "CASE WHEN d.top >= d.at THEN d.at ELSE", "CASE WHEN d.at IS NOT NULL THEN s.first_offset ELSE"),
		caughtBy("W12", "J3"),
	},
}
