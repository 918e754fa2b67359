//go:build compat

package e2e

import (
	"net/http"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit/stack"
)

// A released gateway and a current one take turns, and together admit exactly one plan.
func TestReleasedGatewaySharesRedis(t *testing.T) {
	rel := lastRelease(t)
	s := stack.New(t, stack.Options{Gateways: 2, Redis: true, Env: []string{"QUEENGATE_QUOTA_MODE=exact"}})
	s.Gateways[0].Binary = rel.server()
	db, err := pgx.Connect(t.Context(), s.DSN)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close(t.Context())
	const limits = `{"max_msgs_per_sec":0.001,"msgs_burst":9,"max_queues":2,"monthly_msgs_quota":1000}`
	if _, err := db.Exec(t.Context(), `SELECT queengate.set_limit_override($1::uuid, $2::jsonb)`, s.Cells[0].ClusterID, limits); err != nil {
		t.Fatal(err)
	}
	s.Start(t)
	push := func(turn int, queue string) reply {
		url := "http://" + s.Gateways[turn%2].Addr + "/api/v1/push"
		return plainRequest(t, "POST", url, "Bearer "+s.Cells[0].Key, `{"items":[{"queue":"`+queue+`","payload":1}]}`)
	}
	push(0, "a").shows(t, http.StatusCreated)
	push(1, "b").shows(t, http.StatusCreated)
	for turn := range 2 { // a refusal by the broker would cost a token
		push(turn, "c").shows(t, http.StatusForbidden, `"code":"quota_exceeded"`)
	}
	for turn := range 7 {
		push(turn, "a").shows(t, http.StatusCreated)
	}
	for turn := range 2 {
		push(turn, "a").shows(t, http.StatusTooManyRequests, "message rate")
	}
}
