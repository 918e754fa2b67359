package store

import (
	"context"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

var seekGroup = statement(`SELECT existing, moved FROM queen.seek_group_within($1, $2, $3, $4, $5, $6)`)

// SeekWithin is Seek under a limit on the tenant's consumer groups; nil is none. Errors: wire.QuotaExceeded if the seek
// would create one more.
func (s *Store) SeekWithin(ctx context.Context, tenant uuid.UUID, group, queue, partition string, to wire.Seek, maxGroups *int64) (moved int64, err error) {
	from := &to.At
	if to.ToEnd {
		from = nil
	}
	var existing *int64
	err = s.commit(ctx, "seek", seekGroup, []any{maxGroups, tenant, group, queue, orNull(partition), from}, []any{&existing, &moved})
	if err == nil && existing != nil {
		return 0, tooManyGroups(*maxGroups, *existing)
	}
	return moved, err
}

func tooManyGroups(limit, existing int64) error {
	e := wire.Errorf(wire.QuotaExceeded, "the plan allows %d consumer groups and %d exist; reuse a group or delete an unused one", limit, existing)
	e.Limit = &wire.Limit{Name: wire.LimitGroups, Limit: float64(limit), Used: float64(existing), Unit: "groups"}
	return e
}
