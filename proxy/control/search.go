package control

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/queengate/queengate/internal/parse"
)

// whereContains requires that an SQL expression contains q, ignoring letter case and Unicode composition. PostgreSQL's
// case mapping depends on the locale, so the statement lists the other cases of q's letters.
func (l *listing) whereContains(expression, q string) {
	terms := []string{q}
	// Email addresses are stored with their domains in Punycode.
	at := strings.LastIndexByte(q, '@') + 1
	if domain, err := parse.Domain(q[at:]); err == nil && !strings.EqualFold(domain, q[at:]) && strings.Contains(domain, "xn--") {
		terms = append(terms, q[:at]+domain)
	}
	var matches []string
	for _, term := range terms {
		term = norm.NFC.String(term)
		var from, to []rune
		for _, r := range term {
			if slices.Contains(from, r) {
				continue
			}
			cases := letterCases(r)
			from, to = append(from, cases...), append(to, slices.Repeat(cases[:1], len(cases))...)
		}
		matches = append(matches, fmt.Sprintf("strpos(translate(normalize(%s), %s, %s), translate(%s, %[2]s, %[3]s)) > 0",
			expression, l.arg(string(from)), l.arg(string(to)), l.arg(term)))
	}
	l.conditions = append(l.conditions, "("+strings.Join(matches, " OR ")+")")
}

// letterCases returns r in all its cases. Turkish pairs the four forms of i differently from English, so all match.
func letterCases(r rune) []rune {
	if strings.ContainsRune("iIıİ", r) {
		return []rune("iIıİ")
	}
	cases := []rune{r}
	for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
		cases = append(cases, other)
	}
	return cases
}
