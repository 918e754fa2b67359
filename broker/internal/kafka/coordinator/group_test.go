package coordinator

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	_ "github.com/queengate/queengate/internal/testkit/seeded"
)

const session, rebalanceTime = 10 * time.Second, time.Minute

// world is a group with a clock.
type world struct {
	Group
	ids int
}

func newWorld() *world { return &world{Group: Group{State: Empty, Now: time.Unix(1e9, 0)}} }

func (w *world) advance(d time.Duration) {
	w.Now = w.Now.Add(d)
	w.Expire()
}

// client follows the protocol as a Kafka consumer does, one request per step.
type client struct {
	instance   *string
	protocols  []string
	topic      string
	id         string
	generation int32
	members    []string // if it leads
	next       kmsg.Key // Heartbeat once it has its assignment
	assignment string
}

func newClient(instance *string, protocols ...string) *client {
	return &client{instance: instance, protocols: protocols, topic: "t", next: kmsg.JoinGroup}
}

// step sends the client's next request and returns the error code.
func (w *world) step(c *client) (code int16) {
	w.Expire()
	switch c.next {
	case kmsg.JoinGroup:
		req := &kmsg.JoinGroupRequest{
			Version: 5, MemberID: c.id, InstanceID: c.instance, ProtocolType: "consumer",
			SessionTimeoutMillis: int32(session.Milliseconds()), RebalanceTimeoutMillis: int32(rebalanceTime.Milliseconds()),
		}
		for _, name := range c.protocols {
			req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{c.topic}}).AppendTo(nil)})
		}
		w.ids++
		resp := w.Join(req, kafkawire.Client{}, fmt.Sprint("m", w.ids))
		if code, c.id, c.members = resp.ErrorCode, resp.MemberID, nil; code == 0 {
			c.generation, c.next = resp.Generation, kmsg.SyncGroup
		}
		for _, m := range resp.Members {
			c.members = append(c.members, m.MemberID)
		}
	case kmsg.SyncGroup:
		req := &kmsg.SyncGroupRequest{MemberID: c.id, InstanceID: c.instance, Generation: c.generation}
		for i, id := range c.members {
			req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: fmt.Append(nil, c.generation, "/", i)})
		}
		resp := w.Sync(req)
		if code = resp.ErrorCode; code == 0 {
			c.assignment, c.next = string(resp.MemberAssignment), kmsg.Heartbeat
		}
	default:
		code = w.Heartbeat(&kmsg.HeartbeatRequest{MemberID: c.id, InstanceID: c.instance, Generation: c.generation})
	}
	switch code {
	case kerr.UnknownMemberID.Code:
		c.id, c.next = "", kmsg.JoinGroup
	case kerr.RebalanceInProgress.Code, kerr.IllegalGeneration.Code:
		c.next = kmsg.JoinGroup
	}
	return code
}

// settle lets the clients run, a second per round, until the group is stable with exactly them.
func (w *world) settle(t rapid.TB, clients ...*client) {
	t.Helper()
	for range 2 * rebalanceTime / time.Second {
		done, assignments := w.State == Stable && len(w.Active()) == len(clients), map[string]bool{}
		for _, c := range clients {
			heartbeats := c.next == kmsg.Heartbeat
			done = w.step(c) == 0 && heartbeats && done
			assignments[c.assignment] = true
		}
		if done {
			if len(assignments) != len(clients) || assignments[""] {
				t.Fatalf("%d members have the assignments %v", len(clients), assignments)
			}
			return
		}
		w.advance(time.Second)
	}
	t.Fatalf("the group does not settle: %+v", w.Group)
}

// Whatever the order of requests, crashes, lost responses and delays, no two members share an assignment, and in the end every
// live client is a member.
func TestGroupsConverge(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld()
		clients := []*client{newClient(nil, "a", "b"), newClient(nil, "b"), newClient(nil, "b", "a"), newClient(new("x"), "b"), newClient(new("y"), "a", "b")}
		for range 500 {
			i := rapid.IntRange(0, len(clients)-1).Draw(t, "client")
			switch c := clients[i]; rapid.IntRange(0, 30).Draw(t, "event") {
			case 30:
				clients[i] = newClient(c.instance, c.protocols...) // a crash
			case 29:
				w.Leave(c.id, c.instance)
			case 28:
				lost := *c
				w.step(&lost)
			case 27:
				w.advance(time.Duration(rapid.IntRange(1, 12).Draw(t, "seconds")) * time.Second)
			default:
				if w.step(c) == kerr.FencedInstanceID.Code {
					clients[i] = newClient(c.instance, c.protocols...)
				}
			}
			held := map[string]bool{}
			for _, c := range clients {
				if c.next == kmsg.Heartbeat && c.generation == w.Generation {
					if held[c.assignment] {
						t.Fatalf("two members hold %q", c.assignment)
					}
					held[c.assignment] = true
				}
			}
		}
		clients[3], clients[4] = newClient(new("x"), "b"), newClient(new("y"), "a", "b")
		w.settle(t, clients...)
	})
}

func TestAMemberThatHoldsUpARebalanceIsRemoved(t *testing.T) {
	t.Parallel()
	for _, stuckAt := range []kmsg.Key{kmsg.JoinGroup, kmsg.SyncGroup} {
		w, leader, other := newWorld(), newClient(nil, "a"), newClient(nil, "a")
		w.settle(t, leader)
		for w.State != Preparing {
			w.step(other)
		}
		for leader.next != stuckAt {
			w.step(leader)
		}
		for range rebalanceTime / time.Second {
			if !slices.ContainsFunc(w.Members, func(m *Member) bool { return m.ID == leader.id }) {
				t.Fatalf("stuck at %s: removed before the deadline", stuckAt.Name())
			}
			w.Heartbeat(&kmsg.HeartbeatRequest{MemberID: leader.id, Generation: w.Generation})
			w.step(other)
			w.advance(time.Second)
		}
		if len(w.Members) != 1 {
			t.Errorf("stuck at %s: %d members after the deadline", stuckAt.Name(), len(w.Members))
		}
		w.settle(t, other)
	}
}

func TestAStaticMemberReplacesItself(t *testing.T) {
	t.Parallel()
	w, old, other := newWorld(), newClient(new("x"), "a"), newClient(nil, "a")
	w.settle(t, old, other)
	generation, restarted := w.Generation, newClient(new("x"), "a")
	if w.settle(t, restarted, other); w.Generation != generation || restarted.assignment != old.assignment {
		t.Errorf("generation %d became %d, assignment %s became %s", generation, w.Generation, old.assignment, restarted.assignment)
	}
	if code := w.step(old); code != kerr.FencedInstanceID.Code {
		t.Errorf("the replaced member gets code %d", code)
	}
	changed := newClient(new("x"), "a")
	changed.topic = "another"
	if w.settle(t, changed, other); w.Generation == generation {
		t.Error("a new subscription causes no rebalance")
	}
}

func TestProtocolsAndSizeOfAGroup(t *testing.T) {
	t.Parallel()
	w := newWorld()
	if w.settle(t, newClient(nil, "a", "b", "c"), newClient(nil, "c", "b", "a"), newClient(nil, "b", "a")); w.Protocol != "b" {
		t.Errorf("the group uses %s, want b", w.Protocol)
	}
	if code := w.step(newClient(nil, "c")); code != kerr.InconsistentGroupProtocol.Code {
		t.Errorf("a member without a shared protocol gets code %d", code)
	}
	for len(w.Members) < MaxMembers {
		w.step(newClient(nil, "a"))
	}
	if code := w.step(newClient(nil, "a")); code != kerr.GroupMaxSizeReached.Code || w.State != Stable {
		t.Errorf("one member too many gets code %d; pending members left the group %s", code, w.State)
	}
}
