package kafka

import (
	"strings"
	"testing"
)

func TestEachViolationIsFound(t *testing.T) {
	t.Parallel()
	a, b := id{1, 1}, id{1, 2}
	for want, c := range map[string]struct {
		log    []id
		change func(*ledger)
	}{
		"":                    {[]id{a, b}, func(l *ledger) { l.observe(map[int32]int64{0: 1}, map[int32]int64{0: 1}) }},
		"is stored at both":   {[]id{a, a}, func(*ledger) {}},
		"behind the":          {[]id{b, a}, func(*ledger) {}},
		"is not stored there": {[]id{a}, func(l *ledger) { l.acked[b] = place{} }},
		"but the group got":   {[]id{a}, func(l *ledger) { clear(l.consumed) }},
		"delivered as both":   {[]id{a}, func(l *ledger) { l.consume(place{0, 1}, a); l.consume(place{0, 1}, b) }},
		"went back":           {nil, func(l *ledger) { l.observe(map[int32]int64{0: 2}, map[int32]int64{0: 1}) }},
	} {
		l := newLedger()
		for offset, record := range c.log {
			l.acked[record] = place{0, int64(offset)}
			l.consume(l.acked[record], record)
		}
		c.change(l)
		if l.check([][]id{c.log}); len(l.violations) != min(len(want), 1) || !strings.Contains(strings.Join(l.violations, ""), want) {
			t.Errorf("want one violation with %q, got %q", want, l.violations)
		}
	}
}
