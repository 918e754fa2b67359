package login

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

const databaseTimeout = 10 * time.Second

// store uses at most half of the pool, so that anonymous requests cannot starve its other users.
type store struct {
	pool  pg.Pool
	slots *semaphore.Weighted
}

func newStore(pool *pgxpool.Pool) *store {
	return &store{pg.Wrap(pool), semaphore.NewWeighted(int64(max(1, pool.Config().MaxConns/2)))}
}

// do runs f with a slot and a timeout, and turns the refusals of SQL routines into *wire.Error.
func (db *store) do(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	if err := db.slots.Acquire(ctx, 1); err != nil {
		return wire.Wrap(wire.DatabaseUnavailable, err)
	}
	defer db.slots.Release(1)
	err := f(ctx)
	if _, refused := errors.AsType[*wire.Error](err); refused || err == nil || errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && !pg.Unavailable(err) {
		switch e.Code {
		case "P0002":
			return &wire.Error{Code: wire.NotFound, Detail: e.Message}
		case "55000":
			return &wire.Error{Code: wire.Conflict, Detail: e.Message}
		}
	}
	return pg.ControlError("login query", err)
}

func (db *store) exec(ctx context.Context, sql string, args ...any) error {
	return db.do(ctx, func(ctx context.Context) error {
		_, err := db.pool.Exec(ctx, sql, args...)
		return err
	})
}

// value returns the single value of a query. A JSON value is decoded into T.
func value[T any](ctx context.Context, db *store, sql string, args ...any) (v T, err error) {
	err = db.do(ctx, func(ctx context.Context) error { return db.pool.QueryRow(ctx, sql, args...).Scan(&v) })
	return v, err
}

// account holds a user's credentials as they were when it was read.
type account struct {
	ID            uuid.UUID `json:"id"`
	Email         string    `json:"email"`
	PasswordHash  string    `json:"password_hash"`
	TOTPSecret    string    `json:"totp_secret"` // plain text as an earlier release stored it, until the converter encrypts it
	TOTPEncrypted string    `json:"totp_encrypted"`
	TOTPEnabled   bool      `json:"totp_enabled"`
}

// account returns the account of an email address. For an unknown address it returns one that no credential matches.
func (db *store) account(ctx context.Context, email string) (account, error) {
	a, err := value[account](ctx, db, `SELECT to_jsonb(u) FROM queengate.users u WHERE email = queengate.stored_email($1, $2)`,
		email, parse.OptionalEmail(email))
	if errors.Is(err, pgx.ErrNoRows) {
		return account{Email: email}, nil
	}
	return a, err
}

var errCredentialsChanged = wire.Errorf(wire.Unauthorized, "the account's credentials have just changed; log in again")

// actAs runs a transaction with the user as the audited actor. It fails if the credentials have changed since a was read,
// so a login that overlaps a password reset cannot outlast it.
func (db *store) actAs(ctx context.Context, a account, client string, f func(context.Context, pgx.Tx) error) error {
	return db.do(ctx, func(ctx context.Context) error {
		return pg.Tx(ctx, db.pool.Pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, `SELECT queengate.lock_changes(), queengate.act_as('user', $1), queengate.act_from($2)`, a.ID.String(), client); err != nil {
				return err
			}
			var current account
			if err := tx.QueryRow(ctx, `SELECT to_jsonb(queengate.account($1))`, a.ID).Scan(&current); err != nil {
				return err
			}
			if current != a {
				return errCredentialsChanged
			}
			return f(ctx, tx)
		})
	})
}
