//go:build system

package store

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func TestErrorTextsAreCutBetweenCharactersInSQLASCII(t *testing.T) {
	t.Parallel()
	source, target := newTransfer(t)
	source.pool = pgtest.NewSQLASCII(t)
	if _, err := New(source.pool).Provision(t.Context(), source.tenant, []Pair{{"q", "a"}}, Caps{}); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{
		"x" + strings.Repeat("é", 3000), strings.Repeat("x€😀", 2000), strings.Repeat("😀", 4097),
		strings.Repeat("x", 5000),
	} {
		want := []rune(text)
		want = want[:min(len(want), 4096)]
		if got := addDeadLetter(t, source.pool, source.tenant, text); got != string(want) {
			t.Errorf("%.9s: stored %d bytes, want %d", text, len(got), len(string(want)))
		}
	}
	if n := source.number("SELECT count(DISTINCT length(convert_to(queen.error_signature(error), 'SQL_ASCII'), 'UTF8')) " +
		"FROM queen.log_dlq"); n != 1 {
		t.Errorf("the signatures have %d lengths, want 1", n)
	}
	source.moveTo(target)
	if got := target.number("SELECT sum(length(error)) FROM queen.log_dlq"); got != 3001+3*4096 {
		t.Errorf("the target has %d characters", got)
	}
}
