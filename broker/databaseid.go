package broker

import (
	"github.com/queengate/queengate/internal/protocol/databaseid"
	"github.com/queengate/queengate/wire"
)

// DatabaseIdentity tells a broker's database from the databases of other cells. Its methods are safe for concurrent use.
type DatabaseIdentity interface {
	// ID returns the id of the database, or "" if it is not known yet.
	ID() string
	// Expect reports whether the broker uses the database with this id, or will use no other.
	Expect(id string) bool
}

// checkDatabase refuses a token that names another database than the broker's.
func (b *Broker) checkDatabase(named string) error {
	identity := b.deps.Identity
	if named == "" || identity == nil || named != databaseid.Disputed && identity.Expect(named) {
		return nil
	}
	return &wire.Error{Code: wire.Unauthorized, Detail: databaseid.Refusal(b.cfg.Cell, identity.ID(), named), Outcome: wire.OutcomeNone}
}
