package pg_test

import (
	"testing"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/testkit/dnstest"
	"github.com/queengate/queengate/internal/testkit/pgtest"
)

var resolver = dnstest.ReplaceDefaultResolver()

func TestPostgreSQLIsReachedDuringADNSOutage(t *testing.T) {
	t.Parallel()
	server := pgtest.NewServer(t, nil)
	resolver.CheckOutages(t, func(host string) error {
		pool, err := pg.Open(t.Context(), pg.Config{DSN: server.DSN() + " sslmode=disable host=" + host})
		if err != nil {
			return err
		}
		defer pool.Close()
		return pool.Ping(t.Context())
	})
}
