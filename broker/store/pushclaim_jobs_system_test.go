//go:build system

package store

import (
	"testing"

	"github.com/queengate/queengate/internal/protocol/movewire"
	"github.com/queengate/queengate/wire"
)

func TestJobsLeasedInAPushMoveWithTheirTenant(t *testing.T) {
	t.Parallel()
	p := newPrecopy(t, 0)
	finished, running, untouched := p.newQuietJobs(""), p.newQuietJobs(""), p.newQuietJobs("")
	handOver := func(j *jobs) AckGroup {
		s := j.claimedSegment(txn(0))
		if v := noError(j.store.PushBundle(p.ctx, []Segment{s}))[0]; v.Claimed[0].Status != ClaimTook {
			t.Fatalf("push: %+v", v)
		}
		return j.group(j.lane, s.Claims[0].Worker.String(), known(0, wire.AckCompleted))
	}
	early := handOver(finished)
	p.source.track(1)
	p.copyRound()
	p.source.track(2)
	p.copyRound()
	p.ack(early)
	late := handOver(running)
	want := p.source.partitionRows()

	manifest := p.source.freeze(3)
	if v := noError(p.store.PushBundle(p.ctx, []Segment{untouched.claimedSegment("frozen")}))[0]; v.Status != PushMissing ||
		v.Claimed[0].Status == ClaimTook {
		t.Errorf("push to the frozen tenant: %+v", v)
	}
	p.copyRound()
	p.target.do(movewire.Finish, movewire.Message{Number: p.target.chunks, Manifest: manifest})
	p.target.do(movewire.Activate, movewire.Message{})
	p.target.wantRows(want)
	p.target.wantCount("log_spans", 1)

	untouched.pool, untouched.store = p.target.pool, New(p.target.pool)
	untouched.scan("SELECT id FROM queen.log_partitions WHERE uid = $1", []any{untouched.uid}, &untouched.lane.id)
	untouched.ack(late, handOver(untouched))
	p.target.wantCount("log_consumers WHERE committed = 0", 3)
}
