package control

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/queengate/queengate/internal/settings/parse"
)

// contains returns the condition that an SQL expression contains q, ignoring letter case and Unicode composition.
func (l *listing) contains(expression, q string) string {
	terms := []string{q}
	// Email addresses are stored with their domains in Punycode.
	at := strings.LastIndexByte(q, '@') + 1
	if domain, err := parse.Domain(q[at:]); err == nil && !strings.EqualFold(domain, q[at:]) && strings.Contains(domain, "xn--") {
		terms = append(terms, q[:at]+domain)
	}
	var matches []string
	for _, term := range terms {
		folded, fold := l.foldCase(term)
		matches = append(matches, fmt.Sprintf("strpos(%s, %s) > 0", fold(expression), folded))
	}
	return "(" + strings.Join(matches, " OR ") + ")"
}

// whereEqualFold requires that one of the SQL expressions equals text, ignoring letter case and Unicode composition.
func (l *listing) whereEqualFold(text string, expressions ...string) {
	folded, fold := l.foldCase(text)
	var choices []string
	for _, expression := range expressions {
		choices = append(choices, fold(expression))
	}
	l.conditions = append(l.conditions, folded+" IN ("+strings.Join(choices, ", ")+")")
}

// foldCase returns SQL for text in lower case, and a function that treats an expression alike. PostgreSQL's own case mapping
// depends on the locale, so the statement lists the other cases of the letters of text. ASCII values skip that mapping and the
// normalization, which would take most of a search's time.
func (l *listing) foldCase(text string) (folded string, fold func(expression string) string) {
	var from, to []rune
	text = strings.Map(func(r rune) rune {
		cases := letterCases(r)
		lower := unicode.ToLower(slices.Min(cases))
		if !slices.Contains(from, r) {
			from, to = append(from, cases...), append(to, slices.Repeat([]rune{lower}, len(cases))...)
		}
		return lower
	}, norm.NFC.String(text))
	mapping := l.arg(string(from)) + ", " + l.arg(string(to))
	return l.arg(text), func(expression string) string {
		return fmt.Sprintf(`CASE WHEN octet_length(%[1]s) = length(%[1]s) THEN lower((%[1]s) COLLATE "C")
			ELSE translate(normalize(%[1]s), %[2]s) END`, expression, mapping)
	}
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
