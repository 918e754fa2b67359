package store

import "github.com/queengate/queengate/wire"

func tooManyGroups(limit, existing int64) error {
	e := wire.Errorf(wire.QuotaExceeded, "the plan allows %d consumer groups and %d exist; reuse a group or delete an unused one", limit, existing)
	e.Limit = &wire.Limit{Name: wire.LimitGroups, Limit: float64(limit), Used: float64(existing), Unit: "groups"}
	return e
}
