package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

func TestSettingsWithoutEffectGetAWarning(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	op := shared(t).asOperator(t)
	strict := op.with(header("Prefer", "handling=strict"))
	slug, _ := op.newTenant()
	newKey, overrides := "POST /clusters/"+slug+"/keys", "PUT /clusters/"+slug+"/overrides"
	restricted := func(scopes, list string) m {
		return m{"name": "k", "scopes": strings.Fields(scopes), "only": m{list: []string{"orders"}}}
	}
	limited := func(limits m) m { return m{"name": "k", "scopes": []string{"read"}, "limits": limits} }
	for _, tt := range []struct {
		request string
		body    m
		warning string
	}{
		{newKey, limited(m{"msgs_burst": 5}), "limits.msgs_burst has no effect without max_msgs_per_sec"},
		{newKey, limited(m{"msgs_burst": 5, "max_msgs_per_sec": 1}), ""},
		{"POST /plans", m{"code": slug, "limits": m{"req_burst": 5}}, "limits.req_burst has no effect without max_req_per_sec"},
		{overrides, m{"delivery_burst": 500}, "delivery_burst has no effect without max_delivery_per_sec"},
		{overrides, m{"msgs_burst": 500}, ""}, // the plan has a rate
		{overrides, m{"max_msgs_per_sec": nil}, ""},
		{newKey, restricted("consume", "produce"), "only.produce allows no push without the scope produce"},
		{newKey, restricted("consume read", "produce"), "only.produce allows no push without the scope produce"},
		{newKey, restricted("produce", "consume"), "only.consume allows no pop without the scope consume"},
		{newKey, restricted("read", "produce"), ""},
		{newKey, restricted("produce consume", "consume"), ""},
		{newKey, restricted("consume", "kv"), ""},
	} {
		want := []string{tt.warning}
		if field, _, warns := strings.Cut(tt.warning, " "); warns {
			strict.want(400, tt.request, tt.body).has(`{"field":%q}`, field)
		} else {
			want = nil
		}
		reply := op.do(tt.request, tt.body)
		if got := wire.ParseWarnings(reply.header.Get(wire.HeaderWarning)); reply.status/100 != 2 || !slices.Equal(got, want) {
			t.Errorf("%s %v: got %d with %q, want %q", tt.request, tt.body, reply.status, got, want)
		}
	}
}
