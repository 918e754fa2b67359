package mutant

// shortcutMutants break the guarantees that lanes, leases in a push's commit and the wait after an ack must keep.
var shortcutMutants = []Mutant{
	{
		"lanes: calls of one partition run side by side",
		edit("broker/internal/batch/combiner.go", "if c.addKeysLocked(p); p.waits > 0 {", "if false {"),
		test("./broker/internal/batch", "TestCallsOfOneKeyKeepTheirOrderAcrossLanes"),
	},
	{
		"lease in a push: earlier messages are skipped",
		edit(claimReady, "l.committed = p.last_offset - p_count[c.pos] AND", "l.committed < p.last_offset AND"),
		test("./broker/store", "TestAPushLeasesOnlyTheMessagesThatItStored"),
	},
	{
		"lease in a push: a duplicate is delivered in place of its original",
		edit(claimReady, "p.xmin = pg_current_xact_id_if_assigned()::xid AND p.last_created_at >= now()", "true"),
		test("./broker/store", "TestAPushLeasesOnlyTheMessagesThatItStored"),
	},
	{
		"lease in a push: earlier jobs are skipped",
		edit(spansPush, "l.handed_to = p.last_offset - 1", "l.handed_to < p.last_offset"),
		test("./broker/store", "TestAPushLeasesOnlyTheJobThatItStored"),
	},
	{
		"wait after an ack: the poll cannot be cancelled",
		edit("proxy/internal/upstream/request.go", "	call.adopt(c.Conn)\n", ""),
		test("./proxy", "TestThePollThatABrokerStartsIsAPollLikeAnyOther"),
	},
}
