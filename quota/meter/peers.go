package meter

import (
	"context"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/version"
)

// Values of Peer.Redis that name no Redis.
const (
	NoRedis          = "none"
	RedisUnavailable = "unavailable"
)

// Peer is another gateway that has announced itself within the last five seconds.
type Peer struct {
	Name     string
	Redis    string // the same for gateways that share a Redis
	Overlaps bool   // it was seen after the asking gateway started, so it is not that one's crashed predecessor
	Degraded bool   // it cannot reach its Redis
}

const (
	sqlAnnounce = `SELECT * FROM queengate.register_gateway($1, $2, $3, $4)`
	sqlRetire   = `SELECT queengate.retire_gateway($1)`
)

// Announce records that a gateway is running and returns the others. One commit.
func (s *Store) Announce(ctx context.Context, gateway, redis string) ([]Peer, error) {
	host, _ := os.Hostname()                                                          // empty if the system has none
	rows, _ := s.pool.Query(ctx, sqlAnnounce, gateway, redis, host, version.String()) // CollectRows returns the error
	peers, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Peer])
	return peers, pg.Error("announce gateway", err)
}

// Retire removes a gateway that stops. One commit.
func (s *Store) Retire(ctx context.Context, gateway string) error {
	_, err := s.pool.Exec(ctx, sqlRetire, gateway)
	return pg.Error("retire gateway", err)
}
