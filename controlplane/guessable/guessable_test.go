package guessable

import (
	"strings"
	"testing"
)

var reasons = map[string]string{
	"123456789012":               "easy to guess",
	"P@ssw0rd2026!":              "common password",
	"Pässwörd1234":               "common password",
	"ghijklmnopqrs":              "sequence",
	"xk3xk3xk3xk3":               "repeats",
	"парольпароль":               "repeats",
	strings.Repeat("ä", 500):     "repeats",
	"ada.okonjo@zyxtel.example":  "email address",
	"Zyxtel-okonjo1":             "email address",
	"Summer2030!!":               "easy to guess",
	"Queengate2027":              "service",
	"government12":               "common words",
	"":                           "easy to guess",
	"kT9vLq2mXw4z":               "",
	"kT9vLq2mXw4zkT9vLq2mXw4z":   "",
	"quince lantern 73 harbor":   "",
	"зелёная дверь в лесу":       "",
	"森の奥にある緑色の古い扉":               "",
	ambiguousSymbols + "8302%xq": "",
}

func TestProblem(t *testing.T) {
	for password, want := range reasons {
		if got := Problem(password, "ada.okonjo@zyxtel.example"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: got %q, want %q", password, got, want)
		}
	}
}

// Each symbol of the first can be read in several ways, and the second has all such symbols.
var costly = []string{"1|7!+" + strings.Repeat("asdf1230", 127), ambiguousSymbols + strings.Repeat("asdf1230", 126)}

func TestCostIsBounded(t *testing.T) {
	for _, password := range costly {
		if n := testing.AllocsPerRun(1, func() { Problem(password) }); n > 200_000 {
			t.Errorf("%.20q takes %.0f allocations", password, n)
		}
	}
}

func BenchmarkCostlyPassword(b *testing.B) {
	for b.Loop() {
		Problem(costly[0])
	}
}

func FuzzProblem(f *testing.F) {
	for password := range reasons {
		f.Add(password, "İȺ\xff")
	}
	f.Fuzz(func(t *testing.T, password, name string) {
		if got := Problem(password, name); got != toASCII(got) {
			t.Errorf("%q does not fit in a header", got)
		}
	})
}
