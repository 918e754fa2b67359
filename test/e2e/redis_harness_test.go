package e2e

import "github.com/queengate/queengate/internal/testkit/redistest"

// redisSettings makes gateways share their limits through server, with the longest timeout allowed. On a busy machine
// Redis misses the default of 25 ms. A gateway then enters degraded mode, where it sees no other gateway's reservations.
func redisSettings(server *redistest.Server) []string {
	return []string{"QUEENGATE_REDIS_URL=unix://" + server.Options().Addr, "QUEENGATE_REDIS_BUDGET=1s"}
}
