package mutant

import "slices"

const transfer = "migrations/broker/routines/transfer.sql"

var (
	noDatabaseFence = edit(transfer, "IF v_state NOT IN ('copying', 'paused') THEN", "IF false THEN")
	noBrokerFence   = edit("broker/internal/transfer/gate.go", "if g.Closed(tenant) {\n\t\t\treturn ErrMoving", "if false {\n\t\t\treturn ErrMoving")
)

// moveMutants break the fence and the copy of a move.
var moveMutants = []Mutant{
	{
		"moves: the old cell accepts the writes of a stale gateway",
		slices.Concat(noDatabaseFence, noBrokerFence),
		Kill{Run: []string{"-workloads", "W1", "-nemeses", "N26:stale", "-brokers", "1", "-gateways", "2"}, Rule: "O4"}.
			andTest("./broker/store", "TestCopiedPartitionsAreFencedWithoutHarmToOtherTenants"),
	},
	{"moves: only brokers enforce the fence", noDatabaseFence, test("./broker/store", "TestCopiedPartitionsAreFencedWithoutHarmToOtherTenants")},
	{
		"moves: changes during the copy are not recorded",
		edit(transfer, "CONTINUE WHEN v_round IS NULL OR TG_NARGS = 0;", "CONTINUE;"),
		test("./broker/store", "TestTheTargetHasExactlyTheAcknowledgedWrites"),
	},
	{
		"moves: changes of copied cursors are not recorded",
		edit("migrations/broker/routines/precopy.sql", "UPDATE queen.log_consumers SET moving_tenant = p_mark", "UPDATE queen.log_consumers SET moving_tenant = NULL"),
		test("./broker/store", "TestChangesAfterThePrecopyReachTheTarget"),
	},
}
