package config

import (
	"math"
	"time"

	"github.com/queengate/queengate/broker"
	"github.com/queengate/queengate/internal/settings/conf"
)

func declareEphemeral(s *conf.Set, c *broker.EphemeralConfig) {
	s.Addr(&c.AdvertiseAddr, "advertise_addr", "Address at which other brokers of the cell reach this one for ephemeral queues. Empty: the listen address, with the machine's first routable IP in place of a wildcard.")
	conf.Int(s, &c.MaxBytes, "ephemeral_max_bytes", "Memory for the ephemeral queues of all tenants, bookkeeping included.", 1, 1<<40, atLeast("QUEEN_EPHEMERAL_MAX_BYTES", 1))
	option := func(p *int, key, name, variable string) {
		conf.Int(s, p, key, "Default "+name+" of an ephemeral queue.", 1, math.MaxInt32, atLeast(variable, 1))
	}
	option(&c.Defaults.MaxBytes, "ephemeral_queue_max_bytes", "maxBytes", "QUEEN_EPHEMERAL_QUEUE_MAX_BYTES")
	option(&c.Defaults.MaxLength, "ephemeral_queue_max_length", "maxLength", "QUEEN_EPHEMERAL_QUEUE_MAX_LENGTH")
	option(&c.Defaults.LeaseSeconds, "ephemeral_lease_seconds", "leaseSeconds", "QUEEN_EPHEMERAL_LEASE_S")
	option(&c.Defaults.RetryLimit, "ephemeral_retry_limit", "retryLimit", "QUEEN_EPHEMERAL_RETRY_LIMIT")
	s.Duration(&c.IdleTime, "ephemeral_idle", "Time after which an empty, unused ephemeral queue is removed, unless it was declared.", time.Second, 30*24*time.Hour, seconds("QUEEN_EPHEMERAL_IMPLICIT_IDLE_S", time.Second))
}
