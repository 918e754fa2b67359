package store

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/wire"
)

// claimAfterAckCall is claimReadyCall for the transaction of an ack. It does not run after queen.transact_bundle has
// refused, which turns synchronous_commit off: a crash could forget that lease.
//
// When a transaction updates a cursor twice, PostgreSQL checks its foreign key again and locks the partition after the cursor.
// A deletion locks them in the opposite order, so the claim fails rather than wait for one. Locking the partition beforehand
// would add a lookup to every claim. The subquery makes set_config run once, before the routine.
var claimAfterAckCall = hotStatement("claim after ack", claimReadyCall.sql+`
AND current_setting('synchronous_commit') <> 'off' AND (SELECT set_config('lock_timeout', '5ms', true)) IS NOT NULL`, true)

// ackAndClaim runs a statement that decides jobs, and the Next claims of their groups in the same commit. took reports that
// a lease was granted. After errClaimFailed, the caller starts over without the claims.
func (s *Store) ackAndClaim(ctx context.Context, conn *pgx.Conn, b *ackBundle, jobs []*ackJob, ack execution) (took bool, err error) {
	var claims []Claim
	var owners []int
	for _, j := range jobs {
		for _, g := range j.members {
			if next := b.groups[g].Next; next != nil {
				claims, owners = append(claims, *next), append(owners, g)
			}
		}
	}
	if len(claims) == 0 {
		_, err := s.runLimited(ctx, conn, ack)
		return false, err
	}
	bundle := newClaimBundle(claims, pg.IncarnationOf(conn))
	claim, ok := bundle.ready(false, s.claimDeadline())
	if !ok {
		_, err := s.runLimited(ctx, conn, ack)
		return false, err
	}
	defer claim.call.release()
	claim.hot = claimAfterAckCall
	completed, err := s.runLimited(ctx, conn, ack, claim)
	if err != nil {
		if completed == 1 && wire.AsError(err).Outcome == wire.OutcomeNone {
			return false, errClaimFailed
		}
		return false, err
	}
	taken := make(map[claimKey]bool, len(claims))
	for i, g := range owners {
		b.verdicts[g].Claimed = bundle.results[i]
		for k := range bundle.results[i] {
			if v := &bundle.results[i][k]; v.Status == ClaimTook {
				taken[claimKey{v.PartitionID, claims[i].Group}] = true
			}
		}
	}
	for g := range b.verdicts {
		v := &b.verdicts[g]
		v.Reclaimed = v.LeaseReleased && taken[claimKey{v.PartitionID, b.groups[g].Group}]
	}
	return len(taken) > 0, nil
}

func withoutNext(groups []AckGroup) []AckGroup {
	groups = slices.Clone(groups)
	for i := range groups {
		groups[i].Next = nil
	}
	return groups
}
