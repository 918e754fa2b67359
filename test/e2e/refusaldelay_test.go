package e2e

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestTenantAndOperatorSeeDelayedRefusals(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	c := op.newCluster(t, `{"max_req_per_sec":1,"req_burst":100,"max_body_bytes":1000}`)
	c.settle(t)
	// announce is refused for the size of a body that it never sends, and returns the stated delay.
	announce := func() string {
		addr := strings.TrimPrefix(c.proc.Credentials.GatewayURL, "http://")
		conn, err := net.Dial("tcp", addr)
		noError(t, err)
		defer conn.Close()
		fmt.Fprintf(conn, "POST /api/v1/push HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\nContent-Length: 15000000\r\n\r\n", addr, c.full)
		r, err := http.ReadResponse(bufio.NewReader(conn), nil)
		noError(t, err)
		defer r.Body.Close()
		if r.StatusCode != http.StatusRequestEntityTooLarge {
			t.Fatalf("got %s, want 413", r.Status)
		}
		return r.Header.Get("X-Queen-Refusal-Delay")
	}
	op.get("/clusters/" + c.slug + "/effective").has(`{"delayed_refusals":0,"last_delayed_at":null}`)
	for n := 0; announce() == ""; n++ {
		if n == 1000 {
			t.Fatal("no refusal is delayed")
		}
	}
	c.push(t, items("q", "p", "within-the-plan", 1))
	_, member := op.newMember(c.slug, "viewer")
	for _, r := range []adminReply{op.get("/clusters/" + c.slug + "/effective"), member.get("/api/console/limits")} {
		if l := decode[wire.EffectiveLimits](t, r.body); l.DelayedRefusals != 1 || l.LastDelayedAt == nil {
			t.Errorf("got %s, want one delayed refusal", r.body)
		}
	}
}
