package store

import (
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
)

// Every statement that takes the id of a queue or partition also takes its owner: routines/02_owners.sql.

// optionalUUIDs writes an array with NULL for uuid.Nil.
func (c *call) optionalUUIDs(n int, at func(int) uuid.UUID) {
	c.nullableUUIDs(n, func(i int) (uuid.UUID, bool) {
		id := at(i)
		return id, id != uuid.Nil
	})
}

// optionalUUID returns NULL for uuid.Nil.
func optionalUUID(id uuid.UUID) pgtype.UUID { return pgtype.UUID{Bytes: id, Valid: id != uuid.Nil} }
