package broker

import (
	"fmt"
	"testing"

	"github.com/queengate/queengate/broker/internal/authn"
	"github.com/queengate/queengate/wire"
)

func TestPushBatchGroupsPartitionsAndRepeatedIDsAtAnySize(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, compareAll, compareAll + 1, 4 * compareAll} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			p := new(pushBatch)
			for round := range 2 { // the second in memory that was used before
				p.caller = &authn.Identity{Subject: "s"}
				// n ids on each of n partitions, and all of it once more.
				for range 2 {
					for i := range n * n {
						p.add(wire.PushItem{Queue: "q", Partition: fmt.Sprint("p", i%n), TransactionID: fmt.Append(nil, "t", round, i/n), Payload: []byte("1")})
					}
				}
				if len(p.groups) != n || len(p.items) != 2*n*n {
					t.Fatalf("%d partitions with %d items, want %d with %d", len(p.groups), len(p.items), n, 2*n*n)
				}
				for i, at := range p.items {
					first := i % (n * n)
					if want := fmt.Sprint("p", first%n); at.group.pair.Partition != want {
						t.Fatalf("item %d is in %s, want %s", i, at.group.pair.Partition, want)
					}
					if at.follower != (i >= n*n) || at.frame != first/n || at.group.frames[at.frame].TransactionID != fmt.Sprint("t", round, first/n) {
						t.Fatalf("item %d repeats: %t, is at frame %d", i, at.follower, at.frame)
					}
				}
				p.reset()
				if len(p.spare) != n {
					t.Fatalf("%d partitions to use again, want %d", len(p.spare), n)
				}
			}
		})
	}
}

func TestPooledPushBatchRetainsNoRequestMemory(t *testing.T) {
	t.Parallel()
	p := new(pushBatch)
	p.caller = &authn.Identity{}
	p.add(wire.PushItem{Queue: "q", Partition: "p", TransactionID: []byte("t"), Payload: []byte("1")})
	g := p.groups[0]
	frames := g.frames
	p.response = append(p.response, wire.PushResult{TransactionID: "t"})
	answer := p.response
	p.reset()
	if frames[0].Payload != nil || frames[0].TransactionID != "" || g.pair.Queue != "" || answer[0].TransactionID != "" || p.caller != nil {
		t.Errorf("left behind: %+v in %+v, %+v", frames[0], g.pair, answer[0])
	}
}

func TestPushResultsFollowTheOrderOfItsItems(t *testing.T) {
	t.Parallel()
	got := setup(t, nil).push(`{"items":[
		{"queue":"q","partition":"a","payload":1},
		{"queue":"q","partition":"b","payload":2},
		{"queue":"q","partition":"a","payload":3}]}`)
	for i, want := range []int64{0, 0, 1} {
		if offset := *got[i].Offset; offset != want {
			t.Errorf("item %d has offset %d, want %d", i, offset, want)
		}
	}
}
