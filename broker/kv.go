package broker

import (
	"github.com/queengate/queengate/broker/internal/kv"
)

// newKV serves keys from the message store, if that can hold them: transactions need both in one database.
func (b *Broker) newKV() *kv.API {
	return kv.New(kv.Deps{DB: b.features.kv, Log: b.log, Paused: b.switches.Paused, Available: b.dbHealth.RefuseIfHung, DBContext: b.resources.DBContext, Observe: b.metrics.bundle("kv")})
}
