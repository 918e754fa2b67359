package mutant

const (
	extend    = "migrations/broker/routines/extend.sql"
	spansPush = "migrations/broker/routines/spans_push.sql"
	spansAck  = "migrations/broker/routines/spans_ack_steps.sql"
)

// jobMutants break the leases and acks of unordered queues.
var jobMutants = []Mutant{
	{
		"unordered: a failure drops the rest of its batch",
		edit(spansAck, " UNION ALL SELECT s.last_offset + 1", ""),
		caughtBy("W12", "J1").
			andTest("./broker/store", "TestJobsCompletedAfterAFailureInTheirBatchDoNotReturn"),
	},
	{
		"unordered: an extension succeeds but keeps the old expiry",
		edit(extend, "SET due = greatest(s.due, v_until)", "SET due = least(s.due, v_until)"),
		caughtBy("W12", "J2").
			andTest("./broker/store", "TestALeaseThatExpiresWhileItsExtensionWaits"),
	},
	{
		"unordered: a failure returns the completed jobs of its batch",
		edit(spansAck, "greatest(p_keep, lag(", "greatest(s.first_offset, lag("),
		caughtBy("W12", "J3").
			andTest("./broker/store", "TestJobsCompletedAfterAFailureInTheirBatchDoNotReturn"),
	},
}
