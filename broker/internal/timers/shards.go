package timers

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// lockShards locks those of the shards that no other broker is firing. If this broker hangs, the timeout ends its session and
// so frees them.
const lockShards = `SELECT ARRAY(SELECT shard FROM unnest($1::integer[]) AS shard
                                  WHERE pg_try_advisory_xact_lock(hashtextextended('queen.timer_shard', shard)))
  FROM set_config('idle_in_transaction_session_timeout', $2::integer::text, true)`

// withFreeShards calls fire with the shards that it could lock, and reports whether there were any.
//
// The locks only save work: FireTimers checks every timer, so it is safe to fire without them or after losing them. They have a
// transaction of their own, which holds no row, so a broker that hangs in it delays no request.
func (s *Service) withFreeShards(ctx context.Context, shards []int32, fire func(context.Context, []int32) error) (fired bool, err error) {
	lockErr := s.deps.InTx(ctx, "lock timer shards", func(tx pgx.Tx) error {
		var free []int32
		if err := tx.QueryRow(ctx, lockShards, shards, pollInterval.Milliseconds()).Scan(&free); err != nil || len(free) == 0 {
			return err
		}
		fired, err = true, fire(ctx, free)
		return nil
	})
	if !fired {
		return false, lockErr
	}
	return true, err
}
