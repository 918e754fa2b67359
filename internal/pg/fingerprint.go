package pg

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// Fingerprint names the incarnation of c's database. Unlike Incarnation, it is the same in every process. It needs a round trip only
// while the session is being set up, as in Config.Admit.
//
// It omits the system id and the timeline, which some roles cannot read. A server's start time, in microseconds, implies both.
func Fingerprint(ctx context.Context, c *pgconn.PgConn) (string, error) {
	var id identity
	if s := sessionOf(c); s != nil {
		id = s.id
	} else {
		row, err := queryRow(ctx, c, whoami)
		if err != nil {
			return "", fmt.Errorf("identify the server: %w", err)
		}
		id.started, id.database = string(row[1]), string(row[4])
	}
	sum := sha256.Sum256([]byte(id.started + "/" + id.database))
	return hex.EncodeToString(sum[:6]), nil
}
