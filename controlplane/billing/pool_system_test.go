//go:build system

package billing

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/queengate/queengate/controlplane/billing/money"
)

func TestAChangeThatMakesNoTermWorseNeverRaisesABill(t *testing.T) {
	compareBills(t, func(g generator, current event) []event {
		return []event{g.improve(current)}
	}, func(seed int, without, with map[string]string) {
		for key, amount := range with {
			if money.Compare(amount, without[key]) > 0 {
				t.Errorf("seed %d: %s rose from %s to %s", seed, key, cmp.Or(without[key], "nothing"), amount)
			}
		}
	})
}

func TestAChangeUndoneAtOnceAltersNothing(t *testing.T) {
	compareBills(t, func(g generator, current event) []event {
		mistake := event{at: current.at, plan: []string{current.plan, "other"}[g.IntN(2)], price: g.price()}
		mistake.price.Currency = []string{"EUR", "USD"}[g.IntN(2)]
		if g.IntN(4) == 0 {
			mistake.price = nil
			return []event{mistake, current}
		}
		return []event{mistake, g.usage(current.at), current}
	}, func(seed int, without, with map[string]string) {
		if fmt.Sprint(without) != fmt.Sprint(with) {
			t.Errorf("seed %d: the bill changed from %v to %v", seed, without, with)
		}
	})
}
