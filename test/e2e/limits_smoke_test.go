//go:build system || smoke

package e2e

import (
	"net/http"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// Without Redis, each gateway would admit half of the burst.
func TestTwoGatewaysShareAPlanThroughRedis(t *testing.T) {
	t.Parallel()
	s := stack.New(t, stack.Options{Gateways: 2, Redis: true})
	db, err := pgx.Connect(t.Context(), s.DSN)
	noError(t, err)
	defer db.Close(t.Context())
	const limits = `{"max_msgs_per_sec":0.001,"msgs_burst":8}`
	_, err = db.Exec(t.Context(), `SELECT queengate.set_limit_override($1::uuid, $2::jsonb)`, s.Cells[0].ClusterID, limits)
	noError(t, err)
	s.Start(t)

	push := func(gateway *stack.Server) reply {
		return plainRequest(t, "POST", "http://"+gateway.Addr+"/api/v1/push", "Bearer "+s.Cells[0].Key, `{"items":[{"queue":"q","payload":1}]}`)
	}
	for range 8 {
		push(s.Gateways[0]).shows(t, http.StatusCreated)
	}
	for _, gateway := range s.Gateways {
		push(gateway).shows(t, http.StatusTooManyRequests, "message rate")
	}
}
