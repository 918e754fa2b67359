package money

import (
	"math"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestNormalize(t *testing.T) {
	for _, c := range []struct{ currency, fee, unit, want string }{
		{" eur", "49", "0.4", "EUR 49.00 0.40"},
		{"USD", "0", "0.000001", "USD  0.000001"},
		{"JPY", "4900", "0.50", "JPY 4900 0.5"},
		{"KWD", "1.250", "1.5", "KWD 1.250 1.500"},
		{"EUR", "010", "1.1250", "EUR 10.00 1.1250"},
		{"EUR", "999999999999.99", "", "EUR 999999999999.99 "},
		{"", "49", "", "currency: is not a currency"},
		{"EURO", "49", "", "currency: is not a currency"},
		{"JPY", "49.5", "", "monthly_fee: too many decimals"},
		{"EUR", "1.000", "", "monthly_fee: too many decimals"},
		{"EUR", "49,90", "", "monthly_fee: is not an amount"},
		{"EUR", "-1", "", "monthly_fee: is not an amount"},
		{"EUR", "1e3", "", "monthly_fee: is not an amount"},
		{"EUR", "1000000000000", "", "monthly_fee: is not an amount"},
		{"IDR", "", "1.500", "per_gib_month: ambiguous"},
		{"EUR", "", "0.0000001", "per_gib_month: too many decimals"},
	} {
		p, field, err := Normalize(wire.Price{Currency: c.currency, MonthlyFee: c.fee, PerGiBMonth: c.unit})
		if wantField, cause, refused := strings.Cut(c.want, ": "); refused {
			if err == nil || field != wantField || !strings.Contains(err.Error(), cause) {
				t.Errorf("%+v: got %s: %v", c, field, err)
			}
			continue
		}
		if got := p.Currency + " " + p.MonthlyFee + " " + p.PerGiBMonth; err != nil || got != c.want {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
		if again, _, err := Normalize(p); again != p || err != nil {
			t.Errorf("%+v does not read back: %+v, %v", p, again, err)
		}
	}
}

func TestChargeRoundsHalfUpToTheMinorUnit(t *testing.T) {
	for _, c := range []struct {
		currency, price string
		quantity, per   int64
		want            string
	}{
		{"EUR", "0.40", 12_499, 1e6, "0.00"},
		{"EUR", "0.40", 12_500, 1e6, "0.01"},
		{"JPY", "5", 1, 2, "3"},
		{"KWD", "1.000", 2, 3, "0.667"},
		{"USD", "100000000000", math.MaxInt64, 1e6, "922337203685477580700000.00"},
	} {
		if got := (&Tally{Currency: c.currency}).Charge(c.quantity, c.price, c.per); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
