package store

import (
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/internal/testkit"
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
