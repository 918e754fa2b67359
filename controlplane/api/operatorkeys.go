package control

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/proxy/auth"
	"github.com/queengate/queengate/wire"
)

func operatorKeyRoutes() []route {
	const keys = "/operator-keys"
	return []route{
		{method: "GET", admin: keys, scope: scopeAll, summary: "List operator keys", query: paged("q", "status"), handler: noBody(listOperatorKeys)},
		{method: "POST", admin: keys, scope: scopeAll, summary: "Create an operator key", status: http.StatusCreated, handler: withBody(createOperatorKey)},
		{method: "GET", admin: keys + "/{key}", scope: scopeAll, summary: "Get an operator key", handler: noBody(getOperatorKey)},
		{method: "DELETE", admin: keys + "/{key}", scope: scopeAll, summary: "Revoke an operator key", handler: noBody(revokeOperatorKey)},
	}
}

const selectOperatorKeys = `SELECT id, public_id, name, scopes, expires_at, revoked_at, created_at,
		CASE WHEN revoked_at IS NOT NULL THEN 'revoked' WHEN expires_at <= now() THEN 'expired' ELSE 'active' END AS status
	FROM queengate.operator_keys`

func listOperatorKeys(c *call) (wire.List[wire.OperatorKey], error) {
	return list[wire.OperatorKey](c, listing{
		sql: selectOperatorKeys, key: "created_at, id", desc: true, search: "name || ' ' || public_id",
		choices: map[string][]string{"status": {"active", "expired", "revoked"}},
	})
}

func getOperatorKey(c *call) (wire.OperatorKey, error) {
	ref := c.r.PathValue("key")
	return one[wire.OperatorKey](c, "operator key", selectOperatorKeys+" WHERE id = $1 OR public_id = $2", asID(ref), ref)
}

func createOperatorKey(c *call, in wire.OperatorKeyCreate) (key wire.OperatorKey, err error) {
	if err := checkExpiry(in.ExpiresAt); err != nil {
		return key, err
	}
	secret, publicID, hash := auth.NewOperatorKey()
	err = c.exec("", "SELECT queengate.issue_operator_key($1, $2, $3, $4, $5)", in.Name, hash[:], publicID, parseScopes(in.Scopes).names(), in.ExpiresAt)
	if err != nil {
		return key, err
	}
	key, err = one[wire.OperatorKey](c, "operator key", selectOperatorKeys+" WHERE public_id = $1", publicID)
	key.Key = secret
	return key, err
}

func revokeOperatorKey(c *call) (wire.OK, error) {
	key, err := getOperatorKey(c)
	if err != nil {
		return wire.OK{}, err
	}
	return c.act("SELECT queengate.revoke_operator_key($1)", key.ID)
}

// EnsureOperatorKey returns have if the database knows that key, even as revoked. Otherwise it creates and returns a key
// with all scopes.
func EnsureOperatorKey(ctx context.Context, pool *pgxpool.Pool, name, have string) (string, error) {
	known := sha256.Sum256([]byte(have))
	secret, publicID, hash := auth.NewOperatorKey()
	issued, err := pool.Exec(ctx, `SELECT queengate.issue_operator_key($1, $2, $3, $4)
		WHERE NOT EXISTS (SELECT FROM queengate.operator_keys WHERE hash = $5)`, name, hash[:], publicID, scopeNames, known[:])
	if err != nil {
		return "", fmt.Errorf("create operator key %s: %w", name, err)
	}
	if issued.RowsAffected() == 0 {
		return have, nil
	}
	return secret, nil
}
