//go:build system

package store

import (
	"testing"

	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

func TestAnAbandonedPrecopyLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	p := newPrecopy(t, 3)
	p.source.track(1)
	chunk := p.source.do(movewire.ReadPartitions, movewire.Message{Cursor: &movewire.Cursor{MaxBytes: 8000}}).Chunk
	p.target.refuses(wire.Conflict, movewire.Message{Step: movewire.WritePartitions, Number: 1, Chunk: chunk}) // without their logs
	p.source.copyTo(p.target)
	p.target.refuses(wire.Conflict, movewire.Message{Step: movewire.Write, Number: p.target.chunks + 1, Chunk: chunk}) // from a file
	// a restore has lost round 2
	p.source.refuses(wire.PreconditionFailed, movewire.Message{Step: movewire.Round, Number: 3})

	restart := func() {
		p.source.begin(p.target, p.source.attempt+2)
		p.target.wantCount("log_partitions", 0)
		p.target.wantCount("log_segments", 0)
	}
	freezeAfterAChange := func() (rows []string) {
		restart()
		p.source.track(1)
		p.copyRound()
		p.push(p.lanes[0], 1)
		rows = p.source.partitionRows()
		p.source.freeze(2)
		return rows
	}
	for first, repeated := range map[movewire.Step]movewire.Step{movewire.Release: movewire.Clear, movewire.Reopen: movewire.Reopen} {
		want := freezeAfterAChange()
		p.source.attempt++
		p.source.do(first, movewire.Message{})
		p.source.untilDone(repeated)
		p.source.wantRows(want)
		p.source.wantCount("log_partitions WHERE moving_tenant IS NOT NULL", 0)
		p.source.wantCount("log_consumers WHERE moving_tenant IS NOT NULL", 0)
	}

	// A mover that copies no round takes over, and copies the marked rows in its pause.
	want := freezeAfterAChange()
	restart()
	manifest := p.source.freeze(1)
	p.source.copyTo(p.target)
	p.target.do(movewire.Finish, movewire.Message{Number: p.target.chunks, Manifest: manifest})
	p.target.do(movewire.Activate, movewire.Message{})
	p.target.wantRows(want)

	// A restore has put the source back to the middle of a copy.
	p.source.attempt++
	p.source.do(movewire.Begin, movewire.Message{})
	p.source.track(1)
	p.lane("unmarked")
	p.source.do(movewire.Round, movewire.Message{Number: 2})
	p.source.do(movewire.Leave, movewire.Message{})
	p.source.untilDone(movewire.Clear)
	p.source.wantCount("log_partitions", 0)
}
