package refusals

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestAdviceOffersAPlanThatTheTenantCanChoose(t *testing.T) {
	w := newWorld(t)
	want := func(ending string) {
		t.Helper()
		r := wire.Refusal{Cluster: "a", Plan: "free", Limit: &wire.RefusedLimit{Name: "storage", Limit: 1}}
		if err := w.NewAdvisor([]string{"free"}, "https://help.example").Advise(t.Context(), &r); err != nil || !strings.HasSuffix(r.Fix, ending) {
			t.Errorf("got %q, %v; want it to end with %q", r.Fix, err, ending)
		}
	}
	const operator = "An operator can raise max_retained_bytes in plan free or in the cluster's overrides. Support: https://help.example"
	w.exec(`SELECT queengate.create_plan('small', 'Small', '{"max_retained_bytes": 1}'), queengate.set_plan_offer('small', NULL, true)`)
	want(operator)
	w.exec(`SELECT queengate.set_plan_offer('pro', '{"currency":"EUR","monthly_fee":"9"}', true),
		queengate.create_plan('big', 'Big'), queengate.set_plan_offer('big', '{"currency":"EUR","monthly_fee":"10"}', true)`)
	want("To raise max_retained_bytes, an owner or admin can switch to plan pro under Billing.")
	w.exec(`SELECT queengate.set_limit_override(id, '{"max_retained_bytes": 5}') FROM queengate.clusters`)
	want(operator)
}

func TestAdviceForAGatewaysShareNamesRedisInsteadOfThePlan(t *testing.T) {
	message := "this gateway's share of the cluster's message rate is used up; it enforces 1/2" + wire.GatewayShare
	r := wire.Refusal{Code: wire.RateLimited, Message: message, Plan: "free", Limit: &wire.RefusedLimit{Name: "msgs", Limit: 5}}
	if got := fix(&r, "pro"); !strings.Contains(got, "working Redis") || strings.Contains(got, "plan pro") {
		t.Errorf("got %q", got)
	}
}
