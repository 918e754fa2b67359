package rehearsal

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/controlplane/secrets"
	"github.com/queengate/queengate/internal/credentials/keyring"
)

// checkSecrets decrypts every stored value of a kind.
func checkSecrets(ctx context.Context, control *pgxpool.Pool, kind secrets.Kind, storageKeys [][]byte) (string, error) {
	read, unreadable, err := kind.Scan(ctx, control, storageKeys)
	t := tally{read: int64(read)}
	for _, v := range unreadable {
		t.fail(1, v.Name, keyring.ErrWrongKey)
	}
	return t.result(kind.What, err)
}
