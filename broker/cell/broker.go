// Package cell connects a broker to its database and spool. The queengate command and package engine share this wiring.
package cell

import (
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/pg"
)

// NewBroker validates cfg and returns a broker with every feature. It fills in the database parts of deps.
func NewBroker(log *slog.Logger, pool *pgxpool.Pool, watch *pg.Watch, deps broker.Deps, cfg broker.Config, opts ...store.Option) (*broker.Broker, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	db := store.New(pool, append([]store.Option{store.RequireScheduling()}, opts...)...)
	deps.Store, deps.Timers, deps.Ping, deps.Cut, deps.Fault = db, db, watch.Ping, watch.Cut, watch.Fault
	return broker.New(log, deps, cfg), nil
}

// OpenSpool opens the spool in dir. For "" it returns no spool and a close that does nothing.
func OpenSpool(log *slog.Logger, dir string, maxBytes int64) (_ broker.Spool, close func() error, _ error) {
	if dir == "" {
		return nil, func() error { return nil }, nil
	}
	disk, err := spool.Open(log.With("part", "spool"), spool.Config{Dir: dir, MaxBytes: maxBytes})
	if err != nil {
		return nil, nil, err
	}
	return disk, disk.Close, nil
}
