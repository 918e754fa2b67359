package broker

import (
	"github.com/queengate/queengate/broker/internal/ephemeral"
)

// EphemeralConfig holds the settings of in-memory queues. Zero values take defaults.
type EphemeralConfig = ephemeral.Config

// newEphemeral serves ephemeral queues if the store has their methods, as *store.Store does.
func (b *Broker) newEphemeral() *ephemeral.Service {
	return ephemeral.New(ephemeral.Deps{
		DB: b.features.ephemeral, DBContext: b.resources.DBContext, Log: b.log, Registry: b.deps.Registry, Paused: b.switches.Paused,
		Tenancy: b.cfg.Tenancy, MaxWaiting: b.cfg.MaxParked, PopTimeout: b.cfg.PopTimeout,
	}, b.cfg.Ephemeral)
}
