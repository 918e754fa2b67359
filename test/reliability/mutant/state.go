package mutant

const (
	kvRoutines     = "migrations/broker/routines/kv.sql"
	timerRoutines  = "migrations/broker/routines/timers.sql"
	streamRoutines = "migrations/broker/routines/streams.sql"
)

// caughtBy is a short run of a workload, without faults, in which rule must fail.
func caughtBy(workload, rule string) Kill {
	return Kill{Run: []string{"-workloads", workload, "-nemeses", "none", "-load", "15s"}, Rule: rule}
}

// stateMutants break KV, timers and streams.
var stateMutants = []Mutant{
	{
		"kv: a delete leaves the row",
		edit(kvRoutines, "array_positions(p_versions, 0::bigint)", "array_positions(p_versions, -1::bigint)"),
		caughtBy("W3", "K1").
			andTest("./broker/store", "TestKVDeleteRemovesTheRow"),
	},
	{
		"kv: incr reads and writes without a lock",
		edit(kvRoutines, "PERFORM pg_advisory_xact_lock(l) FROM unnest(p_locks) l;", ""),
		caughtBy("W3b", "K4").
			andTest("./broker/store", "TestAKVCallLocksEachOfItsKeys"),
	},
	{
		"kv: rival claims share the key's lock",
		edit(kvRoutines, "pg_advisory_xact_lock(l)", "pg_advisory_xact_lock_shared(l)"),
		caughtBy("W3c", "K3").
			andTest("./broker/store", "TestAKVCallLocksEachOfItsKeys"),
	},
	{
		"kv: a batch locks only its first key",
		edit(kvRoutines, "unnest(p_locks)", "unnest(p_locks[1:1])"),
		caughtBy("W4", "K2").
			andTest("./broker/store", "TestAKVCallLocksEachOfItsKeys"),
	},
	{
		"kv: a refused transaction commits its incr",
		edit("broker/store/kv_tx.go", "if !commit {", "if !commit && false {"),
		caughtBy("W5b", "T4").
			andTest("./broker/store", "TestARejectedTransactionWritesNoKeys"),
	},
	{
		"kv: a value points into a reused request body",
		[]Edit{
			{"broker/store/kv_ops.go", "slices.Clone(value)", "slices.Clip(value)"},
			{"broker/routes.go", "x.OwnBody()", ""},
			{"internal/poison/norace.go", "= false", "= true"}, // as in the gate; without it, the fault shows only in some runs
		},
		test("./cmd/queengate", "TestTenantsSeeOnlyTheirOwnBytes"),
	},
	{
		"streams: a cycle commits after its lease was lost",
		edit(streamRoutines, "outcome := 'lease';", "a_lease := NULL;"),
		caughtBy("W9", "S9").
			andTest("./broker/store", "TestACycleWithAnEndedLeaseWritesNothing"),
	},
	{
		"timers: a cancel leaves the timer pending",
		edit(timerRoutines, "DELETE FROM queen.timers t WHERE t.ctid = ANY (v_cancelled);", "NULL;"),
		caughtBy("W10", "M2").
			andTest("./broker/store", "TestTimerChangedAfterReadingDoesNotFire"),
	},
}
