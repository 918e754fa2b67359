package manifest

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/cmd/queenctl/internal/yamlfile"
)

func TestPlanFilePrices(t *testing.T) {
	t.Parallel()
	parsePlans := func(text []byte) ([]planSpec, error) {
		var f File
		err := f.Add("plans.yaml", text)
		return f.plans, err
	}
	read := func(price string) ([]planSpec, error) {
		return parsePlans([]byte("plans:\n  - code: team\n    price: " + price))
	}
	specs, err := read("{currency: eur, monthly_fee: 49, included_messages: 10M, per_million_messages: 0.4, included_bytes: 5 GiB, per_gib_month: '0.000001'}")
	want := planPrice{Currency: "EUR", MonthlyFee: "49.00", IncludedMessages: 1e7, PerMillionMessages: "0.40", IncludedBytes: 5 << 30, PerGiBMonth: "0.000001"}
	if err != nil || specs[0].Price != want {
		t.Fatalf("got %+v, %v", specs, err)
	}
	text, _ := yamlfile.Encode(Document{Plans: specs})
	if again, err := parsePlans(text); err != nil || len(again[0].changesFrom(specs[0])) > 0 {
		t.Errorf("the export does not read back: %v\n%s", err, text)
	}
	for price, cause := range map[string]string{
		"49":                                     "line 3: price: want fields",
		"{monthly_fee: 49}":                      "line 3: price.currency",
		"{currency: EUR, monthly_fee: '49,90'}":  "price.monthly_fee",
		"{currency: EUR, monthly_fee: 49,90}":    "price.90: unknown field",
		"{currency: EUR, monthly_fee: [49]}":     "want one value",
		"{currency: EUR, monthly_fee: }":         "monthly_fee has no value",
		"{currency: EUR, included_messages: 1m}": "price.included_messages",
	} {
		if _, err := read(price); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: got %v, want %q", price, err, cause)
		}
	}
}
