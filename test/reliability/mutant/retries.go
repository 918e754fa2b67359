package mutant

// retryMutants break the counting of failures and attempts, retry delays and maxDeliveries.
var retryMutants = []Mutant{
	{
		"retries: a batch shares one failure count",
		edit(ack, "h.prefix > h.committed OR h.retry_offset <> h.at", "false"),
		test("./broker/store", "TestAckDecisionTable"),
	},
	{
		"retries: a batch shares one delivery attempt",
		edit("broker/pop_respond.go", "v.AttemptAt(offset)", "v.Attempt"),
		caughtBy("W7", "A6").
			andTest("./broker", "TestEachMessageHasItsOwnRetriesAndAttemptsAndIsBilledOnce"),
	},
	{
		"retries: a delay is ignored",
		edit(ack, "coalesce(p_delay_ms[j.n], CASE", "coalesce(CASE"),
		test("./broker/store", "TestAckDecisionTable"),
	},
	{
		"retries: a suspect message is delivered with others",
		edit(claim, " AND c.isolated_before = 0 AND (c.open_before = 0 OR NOT c.isolated)", ""),
		test("./broker", "TestMaxDeliveriesDeadLettersOnlyTheMessageThatCrashesItsWorker"),
	},
}
