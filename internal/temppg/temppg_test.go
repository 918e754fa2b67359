package temppg

import (
	"testing"

	"github.com/queengate/queengate/internal/pg"
)

func TestDSNReplacesTheDatabase(t *testing.T) {
	t.Parallel()
	for _, dsn := range []string{
		"postgres://ann@localhost", "postgres://ann@localhost/shop", "postgresql://ann:a%3Fb@localhost/shop?sslmode=disable",
		"postgres://ann@localhost/?dbname=shop", "postgres://ann@localhost/?database=shop", "postgres://ann:a?b@localhost/shop",
		"postgres://localhost/shop?user=ann&password=a@b", "host=localhost database=shop user=ann",
		"host=localhost user=ann", "host=localhost dbname='the shop' user=ann",
	} {
		config, err := pg.Parse(pg.Config{DSN: (&Server{dsn: dsn}).DSN("fresh")})
		if err != nil {
			t.Fatalf("%s: %v", dsn, err)
		}
		if config.ConnConfig.Database != "fresh" || config.ConnConfig.User != "ann" {
			t.Errorf("%s: got database %q of user %q", dsn, config.ConnConfig.Database, config.ConnConfig.User)
		}
	}
}
