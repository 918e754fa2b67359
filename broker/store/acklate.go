package store

import (
	"context"

	"github.com/queengate/queengate/broker/internal/dbwork"
	"github.com/queengate/queengate/wire"
)

// unresolvedItem is an item whose id the ack routine did not find. Either the cursor has passed its message, or it cannot be acked.
type unresolvedItem struct {
	group, item int
	before      int64 // the cursor before the ack
}

// cutGroup splits items, which must not be empty, after those of the first group.
func cutGroup(items []unresolvedItem) (first, rest []unresolvedItem) {
	n := 1
	for n < len(items) && items[n].group == items[0].group {
		n++
	}
	return items[:n], items[n:]
}

var passedCall = hotStatement("passed", `SELECT queen.passed_hash($1, $2, $3) WHERE queen.owns_partition($4, $1)`, false)

// checkLateAcks gives the unresolved items their verdicts. If the cursor had passed the message, a completion succeeds as a no-op
// and a signal is too late. Any other item is unresolvable, as are all if the search fails or times out. No cursor depends on the
// result, so this runs after the commit and without locks. In a broker's batch, it is left to AckVerdict.CheckLateAcks.
func (s *Store) checkLateAcks(ctx context.Context, b *ackBundle) {
	if len(b.groups) > 1 && len(b.unresolved) > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lateAckTimeout)
		defer cancel()
	}
	_, batched := dbwork.LockWaitOf(ctx)
	for len(b.unresolved) > 0 {
		var run []unresolvedItem
		run, b.unresolved = cutGroup(b.unresolved)
		verdict := &b.verdicts[run[0].group]
		group, items, partition := b.groups[run[0].group], verdict.Items, verdict.PartitionID
		for _, m := range run {
			items[m.item].Error = AckUnresolvable
		}
		decide := func(passed []bool, err error) {
			for i, m := range run {
				switch v := &items[m.item]; {
				case err != nil || !passed[i]:
				case group.Items[m.item].Status == wire.AckCompleted:
					v.Success, v.Noop, v.Error = true, true, ""
				default:
					v.Error = AckPassed
				}
			}
		}
		if batched {
			verdict.CheckLateAcks = func(ctx context.Context) { decide(s.searchPassed(ctx, &group, partition, run)) }
		} else {
			decide(s.passed(ctx, b, run))
		}
	}
}

// passed reports for some items of one group whether the cursor had passed their messages.
func (s *Store) passed(ctx context.Context, b *ackBundle, run []unresolvedItem) ([]bool, error) {
	if err := s.enterWide(ctx, b.groups[run[0].group].Tenant); err != nil {
		return nil, err
	}
	defer s.leaveWide()
	return s.searchPassed(ctx, &b.groups[run[0].group], b.verdicts[run[0].group].PartitionID, run)
}

// searchPassed is passed for a caller whose connections are scheduled by tenant, and that therefore needs no slot.
func (s *Store) searchPassed(ctx context.Context, group *AckGroup, partition int64, run []unresolvedItem) ([]bool, error) {
	found := make([]bool, len(run))
	c := newCall()
	defer c.release()
	c.int8(partition)
	c.int8(run[0].before)
	c.byteas(len(run), func(i int) []byte { return group.Items[run[i].item].Hash[:] })
	c.uuid(group.Tenant)
	err := s.run(ctx, passedCall, c, func(r [][]byte) { found[asInt8(r[0])-1] = true })
	return found, err
}
