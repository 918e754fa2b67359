package control

import (
	"context"
	"errors"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/queengate/queengate/wire"
)

// querier is a pool or a transaction.
type querier interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// exec runs a statement. A refusal is reported as an error about field, which may be empty.
func (c *call) exec(field, sql string, args ...any) error {
	_, err := c.db.Exec(c.ctx, sql, args...)
	return refusal(field, err)
}

// act is exec for a handler whose response is wire.OK.
func (c *call) act(sql string, args ...any) (wire.OK, error) {
	return wire.OK{OK: true}, c.exec("", sql, args...)
}

// value is exec for a statement that returns one value.
func value[T any](c *call, field, sql string, args ...any) (v T, err error) {
	err = c.db.QueryRow(c.ctx, sql, args...).Scan(&v)
	return v, refusal(field, err)
}

// one reads a row whose columns are named like the JSON fields of T. Without a row it reports that what was not found.
func one[T any](c *call, what, sql string, args ...any) (v T, err error) {
	row, err := value[[]byte](c, "", "SELECT to_json(r) FROM ("+sql+") r", args...)
	if errors.Is(err, pgx.ErrNoRows) {
		return v, notFound(what)
	} else if err != nil {
		return v, err
	}
	err = json.Unmarshal(row, &v)
	return v, err
}

// edit applies the fields of a patch one by one and stops at the first error.
type edit struct {
	c   *call
	err error
}

// set runs a statement if its field was given.
func (e *edit) set(given bool, field, sql string, args ...any) {
	if given && e.err == nil {
		e.err = e.c.exec(field, sql, args...)
	}
}

// edited returns the edit's error, or else the resource as it is now.
func edited[T any](e edit, get func(*call) (T, error)) (zero T, _ error) {
	if e.err != nil {
		return zero, e.err
	}
	return get(e.c)
}

// differs reports whether a field of a patch is set to a new value.
func differs[T comparable](field *T, old T) bool { return field != nil && *field != old }

// asID returns ref as an id, or the nil UUID, which matches no row.
func asID(ref string) uuid.UUID {
	if id, err := uuid.Parse(ref); err == nil && len(ref) == len(id.String()) {
		return id
	}
	return uuid.Nil
}

func (c *call) findTenant(ref string) (uuid.UUID, error)  { return c.find("tenant", ref) }
func (c *call) findCluster(ref string) (uuid.UUID, error) { return c.find("cluster", ref) }

// find resolves the id or slug of a tenant or cluster. A slug can look like an id; then the id wins.
func (c *call) find(kind, ref string) (uuid.UUID, error) {
	id, err := value[uuid.UUID](c, "", "SELECT id FROM queengate."+kind+"s WHERE id = $1 OR slug = $2 ORDER BY id = $1 DESC LIMIT 1",
		asID(ref), strings.ToLower(ref))
	if errors.Is(err, pgx.ErrNoRows) {
		return id, notFound(kind)
	}
	return id, err
}

// resolvePath sets c.tenant and c.cluster from the path. In the console, another tenant's cluster is not found.
func (c *call) resolvePath() (err error) {
	if ref := c.r.PathValue("tenant"); ref != "" {
		c.tenant, err = c.findTenant(ref)
	} else if ref := c.r.PathValue("cluster"); ref != "" {
		authorized := c.tenant
		if c.cluster, err = c.findCluster(ref); err == nil {
			c.tenant, err = value[uuid.UUID](c, "", "SELECT (queengate.cluster($1)).tenant_id", c.cluster)
		}
		if err == nil && c.console && c.tenant != authorized {
			c.tenant, err = authorized, notFound("cluster")
		}
	}
	return err
}
