// Package money checks prices and calculates with amounts of money.
//
// An amount is a decimal string in a currency's main unit. Calculations use fractions of arbitrarily large integers, so they
// are exact and cannot overflow. Functions other than Normalize expect amounts that it has accepted, and read "" as zero.
package money

import (
	"cmp"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"

	"github.com/queengate/queengate/wire"
)

// currencies lists the codes of ISO 4217 by the number of decimals of their minor unit.
var currencies = map[int][]string{
	0: strings.Fields("BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX VND VUV XAF XOF XPF"),
	2: strings.Fields(`AED AFN ALL AMD AOA ARS AUD AWG AZN BAM BBD BDT BMD BND BOB BRL BSD BTN BWP BYN BZD CAD CDF CHF CNY COP CRC CUP
		CVE CZK DKK DOP DZD EGP ERN ETB EUR FJD FKP GBP GEL GHS GIP GMD GTQ GYD HKD HNL HTG HUF IDR ILS INR IRR JMD KES KGS KHR KPW KYD
		KZT LAK LBP LKR LRD LSL MAD MDL MGA MKD MMK MNT MOP MRU MUR MVR MWK MXN MYR MZN NAD NGN NIO NOK NPR NZD PAB PEN PGK PHP PKR PLN
		QAR RON RSD RUB SAR SBD SCR SDG SEK SGD SHP SLE SOS SRD SSP STN SVC SYP SZL THB TJS TMT TOP TRY TTD TWD TZS UAH USD UYU UZS VED
		VES WST XCD XCG YER ZAR ZMW ZWG`),
	3: strings.Fields("BHD IQD JOD KWD LYD OMR TND"),
}

// decimals returns the number of decimals of a currency's minor unit, which is 2 for an unknown one.
func decimals(currency string) (n int, known bool) {
	for n, codes := range currencies {
		if slices.Contains(codes, currency) {
			return n, true
		}
	}
	return 2, false
}

const (
	unitPriceDecimals = 6
	maxIncluded       = 1e15
)

var (
	amountPattern = regexp.MustCompile(`^\d{1,12}(?:\.(\d+))?$`)
	// 1.500 is fifteen hundred in much of the world.
	dottedThousands = regexp.MustCompile(`^[1-9]\d{0,2}\.\d{3}$`)
)

// Normalize checks a price and returns it in its one stored spelling, or else the JSON name of the field at fault. The
// zero Price, which means none, is returned unchanged.
func Normalize(p wire.Price) (_ wire.Price, field string, _ error) {
	if p == (wire.Price{}) {
		return p, "", nil
	}
	p.Currency = strings.ToUpper(strings.TrimSpace(p.Currency))
	minor, known := decimals(p.Currency)
	if !known {
		return p, "currency", fmt.Errorf("%q is not a currency: want an ISO 4217 code such as EUR or USD", p.Currency)
	}
	for _, f := range []struct {
		name     string
		amount   *string
		decimals int
	}{
		{"monthly_fee", &p.MonthlyFee, minor},
		{"per_million_messages", &p.PerMillionMessages, unitPriceDecimals},
		{"per_gib_month", &p.PerGiBMonth, unitPriceDecimals},
	} {
		text := cmp.Or(strings.TrimSpace(*f.amount), "0")
		switch match := amountPattern.FindStringSubmatch(text); {
		case match == nil:
			return p, f.name, fmt.Errorf("%q is not an amount: want up to 12 digits and an optional decimal point, such as 1200 or 0.40", text)
		case len(match[1]) > f.decimals:
			return p, f.name, fmt.Errorf("%q has too many decimals: want at most %d for %s", text, f.decimals, p.Currency)
		case minor != 3 && dottedThousands.MatchString(text):
			return p, f.name, fmt.Errorf("%q is ambiguous: write %s or %s0", text, strings.Replace(text, ".", "", 1), text)
		}
		*f.amount = spell(value(text), minor)
	}
	for name, n := range map[string]int64{"included_messages": p.IncludedMessages, "included_bytes": p.IncludedBytes} {
		if n < 0 || n > maxIncluded {
			return p, name, fmt.Errorf("%d is out of range: want 0 to 1e15", n)
		}
	}
	return p, "", nil
}

// spell writes an amount with at least minor decimals, in a form that Normalize accepts. Zero is "".
func spell(amount *big.Rat, minor int) string {
	if amount.Sign() == 0 {
		return ""
	}
	needed, _ := amount.FloatPrec()
	text := amount.FloatString(max(needed, minor))
	if minor != 3 && dottedThousands.MatchString(text) {
		text += "0"
	}
	return text
}

func value(amount string) *big.Rat {
	v, _ := new(big.Rat).SetString(cmp.Or(amount, "0"))
	return v
}

// round rounds half up to the minor unit.
func round(currency string, v *big.Rat) string {
	minor, _ := decimals(currency)
	return v.FloatString(minor)
}

// Tally rounds a series of charges so that they add up to their exact sum, rounded once. Splitting a charge in two therefore
// never changes the total.
type Tally struct {
	Currency string
	Billed   string // the sum of the amounts so far
	exact    big.Rat
}

// Charge adds quantity × unitPrice / per to the exact sum. It returns by how much that sum, rounded half up to the
// currency's minor unit, exceeds Billed, and adds this amount to Billed.
func (t *Tally) Charge(quantity int64, unitPrice string, per int64) string {
	v := value(unitPrice)
	t.exact.Add(&t.exact, v.Mul(v, big.NewRat(quantity, per)))
	due := value(round(t.Currency, &t.exact))
	if due.Sub(due, value(t.Billed)); due.Sign() < 0 {
		due.SetInt64(0)
	}
	amount := round(t.Currency, due)
	t.Billed = Add(t.Currency, t.Billed, amount)
	return amount
}

// Add returns a + b.
func Add(currency, a, b string) string { return round(currency, new(big.Rat).Add(value(a), value(b))) }

// Compare returns -1, 0 or 1 as a is less than, equal to or greater than b.
func Compare(a, b string) int { return value(a).Cmp(value(b)) }
