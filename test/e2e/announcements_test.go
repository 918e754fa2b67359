//go:build system

package e2e

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// awaitHeartbeatWithoutTraffic fails if the broker assumes an outage. It would then suspend its heartbeat, and leases would not end.
func awaitHeartbeatWithoutTraffic(t *testing.T, s *stack.Stack) {
	db, err := pgx.Connect(t.Context(), s.DSN)
	noError(t, err)
	defer db.Close(t.Context())
	due := time.Now().Add(8 * time.Second)
	testkit.Eventually(t, testkit.Patience, "a heartbeat long after the last request", func() (written bool) {
		noError(t, db.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM queen.heartbeat WHERE written_at > $1)", due).Scan(&written))
		return written
	})
}

func TestADeadCellThatStillServesAssumesNoOutage(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{DSN: migratedDSN(t)})
	s.asOperator(t).want(200, "PATCH /cells/local", m{"status": "dead"})
	awaitHeartbeatWithoutTraffic(t, s.stack)
}
