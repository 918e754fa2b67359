package plans

import (
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// A snapshot file stores its rows by statement, and a gateway that was rolled back must find its own statements there. So columns
// that 0.11.0 does not read have separate statements. Each runs after the one that reads the rest of its row.

// firstLaterLimit is the position of the first of limitColumns that sqlPlans lacks.
var firstLaterLimit = slices.Index(limitColumns, "max_bytes_per_sec")

var sqlLaterPlanLimits = "SELECT code, " + strings.Join(limitColumns[firstLaterLimit:], ", ") + " FROM queengate.plans AS later"

const (
	sqlStorageBlocks = `SELECT id, storage_block_limit
	FROM (SELECT * FROM queengate.clusters WHERE storage_block_limit IS NOT NULL) AS blocked`
	sqlKeyByteRates = `SELECT id, max_bytes_per_sec, bytes_burst
	FROM (SELECT * FROM queengate.api_keys WHERE revoked_at IS NULL AND max_bytes_per_sec IS NOT NULL) AS limited`
)

func (c *catalogue) scanLaterPlanLimits(rows pgx.Rows) error {
	var code string
	scanInto := func(l *Limits) error {
		return rows.Scan(slices.Concat([]any{&code}, l.scanTargets()[firstLaterLimit:])...)
	}
	if err := scanInto(new(Limits)); err != nil || c.plans[code] == nil { // the first scan only reads the code
		return err
	}
	return scanInto(&c.plans[code].Limits)
}

func (c *catalogue) scanStorageBlock(rows pgx.Rows) error {
	var id uuid.UUID
	var limit *int64
	if err := rows.Scan(&id, &limit); err != nil {
		return err
	}
	if r, ok := c.clusters[id]; ok {
		r.storageBlock = limit
		c.clusters[id] = r
	}
	return nil
}

func (c *catalogue) scanKeyByteRate(rows pgx.Rows) error {
	var id uuid.UUID
	var rate, burst *float64
	if err := rows.Scan(&id, &rate, &burst); err != nil {
		return err
	}
	k := c.keys[id].key
	if k == nil {
		return nil
	}
	if k.Limits == nil {
		k.Limits = new(KeyLimits)
	}
	k.Limits.BytesPerSecond, k.Limits.BytesBurst = rate, burst
	return nil
}
