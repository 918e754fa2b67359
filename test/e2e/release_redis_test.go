//go:build compat

package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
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

// A released gateway answers no recall. Beside it, leases must be short and poll slots must be counted one by one.
func TestReleasedGatewayIsNotRefusedBecauseOfLeases(t *testing.T) {
	rel := lastRelease(t)
	s := stack.New(t, stack.Options{Gateways: 2, Redis: true, Env: []string{"QUEENGATE_REDIS_BUDGET=1s"}})
	released, current := s.Gateways[0], s.Gateways[1]
	released.Binary = rel.server()
	db, err := pgx.Connect(t.Context(), s.DSN)
	noError(t, err)
	defer db.Close(t.Context())
	const burst, slots = 200, 20
	limits := fmt.Sprintf(`{"max_msgs_per_sec":0.001,"msgs_burst":%d,"max_parked_pops":%d}`, burst, slots)
	_, err = db.Exec(t.Context(), `SELECT queengate.set_limit_override($1::uuid, $2::jsonb)`, s.Cells[0].ClusterID, limits)
	noError(t, err)
	s.Start(t)
	ask := func(g *stack.Server, method, path, body string) reply {
		return plainRequest(t, method, "http://"+g.Addr+"/api/v1/"+path, "Bearer "+s.Cells[0].Key, body)
	}
	shows := func(g *stack.Server, path, text string) {
		testkit.Eventually(t, time.Minute, path+" shows "+text, func() bool {
			return bytes.Contains(plainRequest(t, "GET", "http://"+g.Ops+path, "", "").body, []byte(text))
		})
	}
	shows(current, "/healthz", "2 gateways lease their limits, with short leases")

	const poll = "pop/queue/empty?wait=true&timeout=60000"
	for i := range slots {
		g := s.Gateways[1-2*i/slots] // the current gateway first, which would lease more than it uses
		req, _ := http.NewRequestWithContext(t.Context(), "GET", "http://"+g.Addr+"/api/v1/"+poll, nil)
		req.Header.Set("Authorization", "Bearer "+s.Cells[0].Key)
		go func() {
			if resp, err := http.DefaultClient.Do(req); err == nil {
				_ = resp.Body.Close()
			}
		}()
		shows(g, "/metrics", fmt.Sprintf("queengate_quota_parked_polls %d\n", i%(slots/2)+1))
	}
	for _, g := range s.Gateways {
		ask(g, "GET", poll, "").shows(t, http.StatusTooManyRequests, "long-poll slots")
	}

	const item = `{"items":[{"queue":"a","payload":1}]}`
	for range burst / 2 {
		ask(current, "POST", "push", item).shows(t, http.StatusCreated)
	}
	admitted := burst / 2
	testkit.Eventually(t, 5*time.Second, "the released gateway gets the rest, sooner than a long lease would return", func() bool {
		for ask(released, "POST", "push", item).status == http.StatusCreated {
			admitted++
		}
		return admitted >= burst
	})
	if r := ask(current, "POST", "push", item); admitted != burst || r.status != http.StatusTooManyRequests {
		t.Errorf("%d messages were admitted, and the next got %d; the burst is %d", admitted, r.status, burst)
	}
}

// A released gateway knows neither the byte rate nor saved storage blocks. It must keep serving, and obey a block in Redis.
func TestReleasedGatewayServesBesideAByteRateAndAStorageBlock(t *testing.T) {
	rel := lastRelease(t)
	s := stack.New(t, stack.Options{Gateways: 2, Redis: true, Env: []string{"QUEENGATE_REDIS_BUDGET=1s"}})
	released, current := s.Gateways[0], s.Gateways[1]
	released.Binary = rel.server()
	db, err := pgx.Connect(t.Context(), s.DSN)
	noError(t, err)
	defer db.Close(t.Context())
	const limits = `{"max_bytes_per_sec":0.001,"bytes_burst":1000,"max_retained_bytes":2000}`
	_, err = db.Exec(t.Context(), `SELECT queengate.set_limit_override($1::uuid, $2::jsonb)`, s.Cells[0].ClusterID, limits)
	noError(t, err)
	s.Start(t)
	push := func(g *stack.Server, bytes int) reply {
		body := fmt.Sprintf(`{"items":[{"queue":"q","payload":%q}]}`, payloadOf(bytes))
		return plainRequest(t, "POST", "http://"+g.Addr+"/api/v1/push", "Bearer "+s.Cells[0].Key, body)
	}
	push(released, 1100).shows(t, http.StatusCreated)
	push(current, 900).shows(t, http.StatusCreated)
	push(current, 900).shows(t, http.StatusTooManyRequests, "byte rate")
	testkit.Eventually(t, testkit.Patience, "the block to be saved", func() bool {
		push(current, 3).shows(t, http.StatusForbidden)
		var blocked bool
		const sql = `SELECT storage_block_limit IS NOT NULL FROM queengate.clusters WHERE id = $1`
		noError(t, db.QueryRow(t.Context(), sql, s.Cells[0].ClusterID).Scan(&blocked))
		return blocked
	})
	push(released, 3).shows(t, http.StatusForbidden, "pushes resume at 1800")
}
