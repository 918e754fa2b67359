package store

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/queengate/queengate/wire"
)

// The values are read from plans, so the test also fails if the planner does not fold a call.
func TestSQLConstantsMatchGo(t *testing.T) {
	t.Parallel()
	want := map[string]int{
		"status_completed": int(wire.AckCompleted), "status_retry": int(wire.AckRetry),
		"status_failed": int(wire.AckFailed), "status_dlq": int(wire.AckDLQ),

		"outcome_decided": outcomeDecided, "outcome_not_owned": outcomeNotOwned, "outcome_no_cursor": outcomeNoCursor,
		"outcome_stale_lease": outcomeStaleLease, "outcome_resolve_ids": outcomeResolveIDs, "outcome_wide_search": outcomeWideSearch,
		"outcome_load_dead_letter": outcomeLoadDeadLetter, "outcome_unordered": outcomeUnordered,
		"outcome_decided_spans": outcomeDecidedSpans, "outcome_needs_lease": outcomeNeedsLease, "offset_ambiguous": offsetAmbiguous,

		"act_none": actNone, "act_release": actRelease, "act_count_failure": actCountFailure,
		"act_dead_letter": actDeadLetter, "act_drop": actDrop,

		"budget_prefetch": budgetPrefetch,

		"state_took": stateTook, "state_empty": stateEmpty, "state_leased": stateLeased, "state_skipped": stateSkipped,
		"state_missing": stateMissing, "state_unseeded": stateUnseeded, "state_chosen": stateChosen,
		"state_too_large": stateTooLarge, "state_remainder": stateRemainder,
	}
	source, err := os.ReadFile("../../migrations/broker/routines/00_constants.sql")
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t)
	got := map[string]int{}
	for _, match := range regexp.MustCompile(`FUNCTION queen\.(\w+)`).FindAllStringSubmatch(string(source), -1) {
		name := match[1]
		var plans []struct{ Plan struct{ Output []string } }
		w.scan("EXPLAIN (VERBOSE, FORMAT JSON) SELECT queen."+name+"()", nil, &plans)
		if got[name], err = strconv.Atoi(strings.Trim(strings.TrimSuffix(plans[0].Plan.Output[0], "::integer"), "'")); err != nil {
			t.Errorf("the planner does not fold %s: %v", name, err)
		}
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("constants differ (-Go +SQL):\n%s", d)
	}
}
