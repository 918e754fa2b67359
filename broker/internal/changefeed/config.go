package changefeed

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/broker/internal/httpapi"
)

// ConfigChange describes what changed between two configuration versions.
type ConfigChange struct {
	From, To int64
	All      bool // the log is incomplete, so anything may have changed; ignore the fields below
	Tenants  []uuid.UUID
	Fences   bool // the fence of one of them changed
}

// configPosition is how far the feed has read the configuration log.
type configPosition struct {
	version int64   // the last one reported
	shards  []int64 // the version of each shard at the last successful read; nil if unknown
}

// unknownConfig makes the next poll report that everything has changed.
var unknownConfig = configPosition{version: -1}

// followConfig reports the configuration changes up to at least version, and returns the version that it reached. It runs
// no SQL if the version is unchanged.
func (f *Feed) followConfig(ctx context.Context, version int64) int64 {
	if version == f.config.version {
		return version
	}
	change := ConfigChange{To: version, All: true}
	if logged, shards, err := readConfigLog(ctx, f.deps.DB, f.config.shards); err == nil {
		change, f.config.shards = logged, shards
	} else if ctx.Err() == nil {
		f.deps.Log.Warn("cannot read the configuration log; expiring the cached queues of all tenants", "err", err)
	}
	change.From, f.config.version = f.config.version, change.To
	f.deps.OnConfigChange(change)
	return change.To
}

// readConfigLog returns the changes after the given shard versions, without From, and the current shard versions.
func readConfigLog(ctx context.Context, db Store, since []int64) (c ConfigChange, shards []int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, httpapi.DBTimeout)
	defer cancel()
	err = db.InTx(ctx, "read configuration log", func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SELECT versions, NOT complete, tenants, fences FROM queen.config_since($1)", since).
			Scan(&shards, &c.All, &c.Tenants, &c.Fences)
	})
	for _, version := range shards {
		c.To += version
	}
	return c, shards, err
}
