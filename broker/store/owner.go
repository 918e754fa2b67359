package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/queengate/queengate/broker/internal/dbwork"
)

// Every statement that takes the id of a queue or partition also takes its owner: routines/02_owners.sql.

// contextOwner is the owner for a method whose released signature has only ids: the tenant for which ctx was marked. It is NULL,
// and nothing is checked, only outside a broker. Work that tenants share owns nothing.
func contextOwner(ctx context.Context) pgtype.UUID {
	tenant, marked := dbwork.Tenant(ctx)
	return pgtype.UUID{Bytes: tenant, Valid: marked}
}

// contextOwner writes contextOwner(ctx) as an array of one element, because a call cannot have a NULL parameter.
func (c *call) contextOwner(ctx context.Context) {
	c.nullableUUIDs(1, func(int) (uuid.UUID, bool) { return dbwork.Tenant(ctx) })
}

// optionalUUIDs writes an array with NULL for uuid.Nil.
func (c *call) optionalUUIDs(n int, at func(int) uuid.UUID) {
	c.nullableUUIDs(n, func(i int) (uuid.UUID, bool) {
		id := at(i)
		return id, id != uuid.Nil
	})
}

// optionalUUID returns NULL for uuid.Nil.
func optionalUUID(id uuid.UUID) pgtype.UUID { return pgtype.UUID{Bytes: id, Valid: id != uuid.Nil} }
