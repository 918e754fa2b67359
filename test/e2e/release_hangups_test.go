//go:build compat

package e2e

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestReleaseBesideTodayHandlesHangUps(t *testing.T) {
	rel := lastRelease(t)
	for name, prepare := range map[string]func(*stack.Stack){
		"released broker":  func(s *stack.Stack) { s.Brokers[0].Binary = rel.server() },
		"released gateway": func(s *stack.Stack) { s.Gateways[0].Binary = rel.server() },
	} {
		t.Run(name, func(t *testing.T) {
			c := startRelayed(t, 1, prepare)
			popsDuringAStall(t, c, "wait=false", 20)
			popsDuringAStall(t, c, "wait=true", 20)
			pushesDuringAStall(t, c)
		})
	}
}

// pushesDuringAStall checks that abandoned pushes do no harm to a patient one.
func pushesDuringAStall(t *testing.T, c relayed) {
	c.push(t, items("pushes", "p", "before", 1))
	patient := make(chan reply, 1)
	c.relay.stall(2*time.Second, func() {
		go func() {
			r, _ := c.try(t.Context(), "POST", "/api/v1/push", items("pushes", "p", "patient", 1))
			patient <- r
		}()
		if r, err := c.tryImpatiently(t.Context(), "POST", "/api/v1/push", items("pushes", "p", "abandoned", 1)); err == nil {
			t.Errorf("a push during the stall got %d %s", r.status, r.body)
		}
	})
	if r := <-patient; r.status != 201 {
		t.Errorf("the patient push got %d %s", r.status, r.body)
	}
	c.push(t, items("pushes", "p", "after", 1))
	if n := metric(t, "http://"+c.stack.Gateways[0].Ops+"/metrics", "queengate_proxy_upstream_errors_total"); n > 0 {
		t.Errorf("the gateway has counted %v broker failures", n)
	}
}
