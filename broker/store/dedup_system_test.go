//go:build system

package store

import (
	"testing"

	"github.com/google/uuid"
)

func TestTheProbeEndsAtItsLastMatch(t *testing.T) {
	t.Parallel()
	c := newWorld(t).newCaller(uuid.New(), "q")
	c.exec(`INSERT INTO queen.log_txns SELECT $1, n, n, now(), substring(sha256(n::text::bytea) FOR 16) FROM generate_series(3, 50000) n`,
		c.jobs.ID)
	c.exec("UPDATE queen.log_partitions SET last_offset = 50000 WHERE id = $1", c.jobs.ID)
	buffers := func(ids ...string) float64 {
		var hashes []byte
		for _, id := range ids {
			hashes = append(hashes, hashOf(id)...)
		}
		const sql = `SELECT * FROM queen.push_probe(ARRAY[$1::bigint], ARRAY[$2::int], '{-1}', '{3600000000}', ARRAY[$3::bytea], '{1}', now())`
		return c.buffersOf(jobRead{"probe", sql, []any{c.jobs.ID, len(ids), hashes}, 3})
	}
	// The first step ends at offset 1023.
	if early, late := buffers("5", "1023", "1024"), buffers("5", "1024", "50000"); early > late/5 {
		t.Errorf("%v buffers for early matches, and %v for the whole window", early, late)
	}
}
