package store

import (
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/movewire"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

const insertDeadLetter = `INSERT INTO queen.log_dlq (id, tenant_id, queue, partition_id, partition_name, consumer_group, offset_, error, retry_count)
VALUES (gen_random_uuid(), $1, 'q', 1, 'a', 'g', 0, $2, 0) RETURNING error`

func addDeadLetter(t *testing.T, pool *pgxpool.Pool, tenant uuid.UUID, text string) (stored string) {
	t.Helper()
	if err := pool.QueryRow(t.Context(), insertDeadLetter, tenant, text).Scan(&stored); err != nil {
		t.Fatal(err)
	}
	return stored
}

// moveTo takes every step of a move.
func (c *transferCell) moveTo(target *transferCell) {
	c.t.Helper()
	c.begin(target, 1)
	manifest := c.freeze(1)
	c.copyTo(target)
	target.do(movewire.Finish, movewire.Message{Number: target.chunks, Manifest: manifest})
	target.do(movewire.Activate, movewire.Message{})
}

func TestAMoveKeepsLongErrorTextsOfEarlierReleases(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	source, target := newTransfer(t)
	addDeadLetter(t, source.pool, source.tenant, "")
	source.number(`WITH old AS (UPDATE queen.log_dlq SET error = repeat('e', 27000)) SELECT 1`)
	source.moveTo(target)
	if got := target.number("SELECT length(error) FROM queen.log_dlq"); got != 27000 {
		t.Errorf("the error has %d characters, want 27000", got)
	}
	db := New(target.pool)
	if _, _, err := db.DeleteQueue(t.Context(), target.tenant, "q"); err != nil {
		t.Fatal(err)
	}
	if used, err := db.Usage(t.Context(), []uuid.UUID{target.tenant}); err != nil || used[0].RetainedBytes != 0 {
		t.Errorf("the empty tenant uses %+v, error %v", used, err)
	}
}

func TestErrorTextsAreCutBetweenCharactersInSQLASCII(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	source, target := newTransfer(t)
	source.pool = pgtest.NewSQLASCII(t)
	if _, err := New(source.pool).Provision(t.Context(), source.tenant, []Pair{{"q", "a"}}, Caps{}); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"x" + strings.Repeat("é", 3000), strings.Repeat("x€😀", 2000), strings.Repeat("😀", 4097), strings.Repeat("x", 5000)} {
		want := []rune(text)
		want = want[:min(len(want), 4096)]
		if got := addDeadLetter(t, source.pool, source.tenant, text); got != string(want) {
			t.Errorf("%.9s: stored %d bytes, want %d", text, len(got), len(string(want)))
		}
	}
	if n := source.number("SELECT count(DISTINCT length(convert_to(queen.error_signature(error), 'SQL_ASCII'), 'UTF8')) FROM queen.log_dlq"); n != 1 {
		t.Errorf("the signatures have %d lengths, want 1", n)
	}
	source.moveTo(target)
	if got := target.number("SELECT sum(length(error)) FROM queen.log_dlq"); got != 3001+3*4096 {
		t.Errorf("the target has %d characters", got)
	}
}
