//go:build compat

package e2e

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// A broker that hears no gateway suspends its heartbeat, and leases then stop running out. An idle released gateway must be heard.
func TestReleasedGatewayKeepsTheBrokersHeartbeatGoing(t *testing.T) {
	forReleases(t, 7, func(t *testing.T, rel release) {
		s := stack.New(t, stack.Options{Gateways: 1, Env: []string{"QUEENGATE_BROKER_DRAIN_DELAY=0s"}})
		s.Gateways[0].Binary = rel.server()
		s.Start(t)
		db, err := pgx.Connect(t.Context(), s.DSN)
		noError(t, err)
		defer db.Close(t.Context())
		due := time.Now().Add(8 * time.Second)
		testkit.Eventually(t, testkit.Patience, "a heartbeat long after the start", func() (written bool) {
			noError(t, db.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM queen.heartbeat WHERE written_at > $1)", due).Scan(&written))
			return written
		})
	})
}
