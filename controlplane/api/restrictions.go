package control

import (
	"github.com/queengate/queengate/internal/credentials/keyrules"
	"github.com/queengate/queengate/wire"
)

// invalid converts a violation, if any, to the error for its field.
func invalid(v *keyrules.Violation) error {
	if v == nil {
		return nil
	}
	return fieldError(wire.InvalidRequest, v.Field, v.Reason)
}

func checkRestriction(c *call, field string, only *wire.Restriction, rights []string) error {
	if bad := keyrules.CheckRestriction(field, only, rights); bad != nil {
		return invalid(bad)
	}
	if unused := keyrules.UnusedList(field, only, rights); unused != nil {
		return c.warn(unused.Field, unused.Reason)
	}
	return nil
}
