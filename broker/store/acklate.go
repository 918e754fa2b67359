package store

import (
	"context"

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
// result, so this runs after the commit and without locks.
func (s *Store) checkLateAcks(ctx context.Context, b *ackBundle) {
	if len(b.groups) > 1 && len(b.unresolved) > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lateAckTimeout)
		defer cancel()
	}
	for len(b.unresolved) > 0 {
		var run []unresolvedItem
		run, b.unresolved = cutGroup(b.unresolved)
		passed, err := s.passed(ctx, b, run)
		for i, m := range run {
			it, v := &b.groups[m.group].Items[m.item], &b.verdicts[m.group].Items[m.item]
			switch {
			case err != nil || !passed[i]:
				v.Error = AckUnresolvable
			case it.Status == wire.AckCompleted:
				v.Success, v.Noop = true, true
			default:
				v.Error = AckPassed
			}
		}
	}
}

// passed reports for some items of one group whether the cursor had passed their messages.
func (s *Store) passed(ctx context.Context, b *ackBundle, run []unresolvedItem) ([]bool, error) {
	if err := s.enterWide(ctx); err != nil {
		return nil, err
	}
	defer s.leaveWide()
	found := make([]bool, len(run))
	c := newCall()
	defer c.release()
	group := run[0].group
	c.int8(b.verdicts[group].PartitionID)
	c.int8(run[0].before)
	c.byteas(len(run), func(i int) []byte { return b.groups[group].Items[run[i].item].Hash[:] })
	c.uuid(b.groups[group].Tenant)
	err := s.run(ctx, passedCall, c, func(r [][]byte) { found[asInt8(r[0])-1] = true })
	return found, err
}
