// Package coordinator is the state machine of Kafka's classic group protocol. It does no I/O and has no timers: the store
// locks a group, loads it with the database's time, lets one method change it, and saves the result.
//
// A request that must wait gets the code kafkawire.StillWaiting and is applied again later, so Join and Sync are
// idempotent.
package coordinator

import (
	"bytes"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

// The states of a group, under Kafka's names.
const (
	Empty      = "Empty"
	Preparing  = "PreparingRebalance"  // waits for the members to join
	Completing = "CompletingRebalance" // waits for the leader's assignments
	Stable     = "Stable"
)

// Limits of one group.
const (
	MinSession  = 6 * time.Second
	MaxSession  = 5 * time.Minute
	MaxMembers  = 1000
	maxMetadata = 4 << 20 // of all members together
)

// Group is a consumer group at the time Now.
type Group struct {
	Now          time.Time
	State        string
	Generation   int32
	ProtocolType string
	Protocol     string
	Leader       string
	Deadline     time.Time // of Preparing or Completing
	Members      []*Member
}

// Member is a member of a group. One without protocols is pending: it has been given its id and has not joined with it.
// The methods of Group replace a member's slices and never change them in place.
type Member struct {
	ID, Instance           string // Instance is "" unless the member is static
	Client                 kafkawire.Client
	SessionMs, RebalanceMs int32
	Protocols              []string // in order of preference
	Metadata               [][]byte // per protocol
	JoinedFor              int32    // the generation that it last asked to be part of
	AssignedIn             int32    // the generation of Assignment
	Assignment             []byte
	Expires                time.Time
}

// Status is what a heartbeat reads, without loading the group.
type Status struct {
	Known      bool // the member exists and has not expired
	Due        bool // Expire would change the group
	State      string
	Generation int32
	JoinedFor  int32
}

func (m *Member) pending() bool { return len(m.Protocols) == 0 }

func (m *Member) metadata(protocol string) []byte {
	if i := slices.Index(m.Protocols, protocol); i >= 0 {
		return m.Metadata[i]
	}
	return nil
}

// size estimates the bytes that a member takes in the database.
func (m *Member) size() int {
	n := 128 + len(m.ID) + len(m.Instance) + len(m.Client.ID) + len(m.Assignment)
	for i := range m.Protocols {
		n += 16 + len(m.Protocols[i]) + len(m.Metadata[i])
	}
	return n
}

// Size estimates the bytes that the group takes in the database.
func (g *Group) Size() (n int) {
	for _, m := range g.Members {
		n += m.size()
	}
	return n
}

// Active returns the members that are not pending.
func (g *Group) Active() []*Member {
	return slices.DeleteFunc(slices.Clone(g.Members), (*Member).pending)
}

func (g *Group) find(match func(*Member) bool) *Member {
	if i := slices.IndexFunc(g.Members, match); i >= 0 {
		return g.Members[i]
	}
	return nil
}

func (g *Group) static(instance *string) *Member {
	return g.find(func(m *Member) bool { return instance != nil && m.Instance != "" && m.Instance == *instance })
}

// identify returns the sender of a request, or an error code.
func (g *Group) identify(id string, instance *string) (*Member, int16) {
	if m := g.static(instance); m != nil && m.ID != id {
		return nil, kerr.FencedInstanceID.Code
	}
	if m := g.find(func(m *Member) bool { return m.ID == id }); m != nil {
		return m, 0
	}
	return nil, kerr.UnknownMemberID.Code
}

// current is identify for a request that names a generation. It renews the member's session.
func (g *Group) current(id string, instance *string, generation int32) (*Member, int16) {
	m, code := g.identify(id, instance)
	switch {
	case code != 0:
		return nil, code
	case m.pending():
		return nil, kerr.UnknownMemberID.Code
	case generation != g.Generation:
		return nil, kerr.IllegalGeneration.Code
	}
	g.renew(m)
	return m, 0
}

func (g *Group) renew(m *Member) {
	m.Expires = g.Now.Add(time.Duration(m.SessionMs) * time.Millisecond)
}

func (g *Group) joined(m *Member) bool { return m.JoinedFor > g.Generation }

// Expire removes the members whose session has ended, and those that have held up a rebalance until its deadline. Call it
// before any other method.
func (g *Group) Expire() {
	overdue := !g.Now.Before(g.Deadline)
	late := overdue && g.State == Preparing
	g.remove(func(m *Member) bool {
		return !g.Now.Before(m.Expires) ||
			late && !m.pending() && !g.joined(m) && m.Instance == "" ||
			overdue && g.State == Completing && m.ID == g.Leader
	})
	if late && g.State == Preparing {
		g.nextGeneration() // static members keep their place until their session ends
	}
}

// remove deletes members, and rebalances unless they were all pending.
func (g *Group) remove(match func(*Member) bool) {
	changed := g.find(func(m *Member) bool { return match(m) && !m.pending() }) != nil
	if g.Members = slices.DeleteFunc(g.Members, match); changed {
		g.rebalance()
	}
}

// rebalance starts a rebalance if none is under way, and ends its first phase if every member has joined.
func (g *Group) rebalance() {
	active := g.Active()
	if len(active) == 0 {
		g.State, g.ProtocolType, g.Protocol, g.Leader = Empty, "", "", ""
		return
	}
	if g.State != Preparing {
		g.State = Preparing
		g.setDeadline()
	}
	if !slices.ContainsFunc(active, func(m *Member) bool { return !g.joined(m) }) {
		g.nextGeneration()
	}
}

func (g *Group) setDeadline() {
	var longest int32
	for _, m := range g.Members {
		longest = max(longest, m.RebalanceMs)
	}
	g.Deadline = g.Now.Add(max(time.Second, time.Duration(longest)*time.Millisecond))
}

// nextGeneration ends the join phase, unless no member has joined that could lead.
func (g *Group) nextGeneration() {
	g.setDeadline()
	leader := g.find(func(m *Member) bool { return m.ID == g.Leader && g.joined(m) })
	if leader == nil {
		leader = g.find(g.joined)
	}
	if leader != nil {
		g.State, g.Leader, g.Protocol = Completing, leader.ID, g.vote()
		g.Generation++
	}
}

// shared returns those of the protocols that every active member supports, apart from except.
func (g *Group) shared(protocols []string, except *Member) []string {
	return slices.DeleteFunc(slices.Clone(protocols), func(p string) bool {
		return g.find(func(m *Member) bool { return m != except && !m.pending() && !slices.Contains(m.Protocols, p) }) != nil
	})
}

// vote returns the protocol that most members prefer among those that all support.
func (g *Group) vote() string {
	active := g.Active()
	candidates, votes := g.shared(active[0].Protocols, nil), map[string]int{}
	for _, m := range active {
		votes[m.Protocols[slices.IndexFunc(m.Protocols, func(p string) bool { return slices.Contains(candidates, p) })]]++
	}
	return slices.MaxFunc(candidates, func(a, b string) int { return votes[a] - votes[b] })
}

// Join applies a JoinGroup whose fields are valid. newID becomes the id of a member that has none.
func (g *Group) Join(req *kmsg.JoinGroupRequest, from kafkawire.Client, newID string) *kmsg.JoinGroupResponse {
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.MemberID, resp.Generation = req.MemberID, -1
	next := Member{ID: newID, Client: from, SessionMs: req.SessionTimeoutMillis, RebalanceMs: req.RebalanceTimeoutMillis}
	for _, p := range req.Protocols {
		next.Protocols, next.Metadata = append(next.Protocols, p.Name), append(next.Metadata, append([]byte{}, p.Metadata...))
	}
	m := g.static(req.InstanceID)
	if req.MemberID != "" {
		if m, resp.ErrorCode = g.identify(req.MemberID, req.InstanceID); m == nil {
			return resp
		}
		next.ID = m.ID
	}
	if resp.ErrorCode = g.admits(req.ProtocolType, m, &next); resp.ErrorCode != 0 {
		return resp
	}
	resp.MemberID = next.ID
	if m == nil {
		m = &Member{ID: next.ID, SessionMs: next.SessionMs}
		g.Members = append(g.Members, m)
		g.renew(m)
		if req.InstanceID != nil {
			m.Instance = *req.InstanceID
		} else if req.Version >= 4 { // KIP-394: a client that loses this response leaves no member to wait for
			resp.ErrorCode = kerr.MemberIDRequired.Code
			return resp
		}
	}

	keeps := req.ProtocolType == g.ProtocolType && g.keepsGeneration(m, &next)
	leader := g.Leader // a restarted leader must not take itself for one, since nobody would read its assignments
	if g.Leader == m.ID {
		g.Leader = next.ID
	}
	next.Instance, next.JoinedFor, next.AssignedIn, next.Assignment = m.Instance, m.JoinedFor, m.AssignedIn, m.Assignment
	*m, g.ProtocolType = next, req.ProtocolType
	if g.renew(m); !keeps {
		m.JoinedFor = g.Generation + 1
		g.rebalance()
		leader = g.Leader
	}
	if g.State == Preparing {
		resp.ErrorCode = kafkawire.StillWaiting
		return resp
	}
	resp.Generation, resp.LeaderID, resp.ProtocolType, resp.Protocol = g.Generation, leader, new(g.ProtocolType), new(g.Protocol)
	if m.ID == leader {
		for _, o := range g.Active() {
			resp.Members = append(resp.Members, kmsg.JoinGroupResponseMember{MemberID: o.ID, InstanceID: o.instance(), ProtocolMetadata: o.metadata(g.Protocol)})
		}
	}
	return resp
}

func (m *Member) instance() *string {
	if m.Instance == "" {
		return nil
	}
	return new(m.Instance)
}

// admits returns the error code that keeps next from replacing old, which is nil for a new member.
func (g *Group) admits(protocolType string, old, next *Member) int16 {
	others := g.find(func(m *Member) bool { return m != old && !m.pending() }) != nil
	if others && protocolType != g.ProtocolType || len(g.shared(next.Protocols, old)) == 0 {
		return kerr.InconsistentGroupProtocol.Code
	}
	size := next.size()
	for _, m := range g.Members {
		if m != old {
			size += m.size() - len(m.Assignment)
		}
	}
	if old == nil && len(g.Members) >= MaxMembers || size > maxMetadata {
		return kerr.GroupMaxSizeReached.Code
	}
	return 0
}

// keepsGeneration reports whether a member can join again as next without a rebalance.
func (g *Group) keepsGeneration(m, next *Member) bool {
	switch {
	case g.State == Preparing || !slices.Equal(m.Protocols, next.Protocols):
		return false
	case m.ID != next.ID: // a static member has restarted, and has forgotten what it owned
		return g.State == Stable && slices.Equal(g.topics(m), g.topics(next))
	}
	// A leader joins a stable group to have partitions assigned again.
	return slices.EqualFunc(m.Metadata, next.Metadata, bytes.Equal) && (g.State == Completing || m.ID != g.Leader)
}

// topics returns the sorted subscription of a consumer; nil for other protocol types.
func (g *Group) topics(m *Member) []string {
	var subscription kmsg.ConsumerMemberMetadata
	if g.ProtocolType != "consumer" || m.pending() || subscription.ReadFrom(m.Metadata[0]) != nil {
		return nil
	}
	return slices.Sorted(slices.Values(subscription.Topics))
}

// Subscribes reports whether a member may be reading the topic.
func (g *Group) Subscribes(topic string) bool {
	return slices.ContainsFunc(g.Active(), func(m *Member) bool {
		topics := g.topics(m)
		return topics == nil || slices.Contains(topics, topic)
	})
}

// Sync applies a SyncGroup.
func (g *Group) Sync(req *kmsg.SyncGroupRequest) *kmsg.SyncGroupResponse {
	resp := kmsg.NewPtrSyncGroupResponse()
	var m *Member
	if m, resp.ErrorCode = g.current(req.MemberID, req.InstanceID, req.Generation); m == nil {
		return resp
	}
	if req.ProtocolType != nil && *req.ProtocolType != g.ProtocolType || req.Protocol != nil && *req.Protocol != g.Protocol {
		resp.ErrorCode = kerr.InconsistentGroupProtocol.Code
		return resp
	}
	if g.State == Completing && m.ID == g.Leader {
		given := map[string][]byte{}
		for _, a := range req.GroupAssignment {
			given[a.MemberID] = a.MemberAssignment
		}
		for _, o := range g.Active() {
			o.AssignedIn, o.Assignment = g.Generation, given[o.ID]
		}
		g.State = Stable
	}
	switch {
	case m.AssignedIn == g.Generation && g.Generation > 0:
		// Also if the next rebalance has begun: a cooperative member must learn what to revoke.
		resp.MemberAssignment, resp.ProtocolType, resp.Protocol = m.Assignment, new(g.ProtocolType), new(g.Protocol)
	case g.State == Completing:
		resp.ErrorCode = kafkawire.StillWaiting
	default:
		resp.ErrorCode = kerr.RebalanceInProgress.Code
	}
	return resp
}

// Heartbeat applies a Heartbeat and returns its error code.
func (g *Group) Heartbeat(req *kmsg.HeartbeatRequest) int16 {
	_, code := g.current(req.MemberID, req.InstanceID, req.Generation)
	if code == 0 && g.State == Preparing {
		return kerr.RebalanceInProgress.Code
	}
	return code
}

// Leave removes a member and returns the error code. A static member may be named by its instance alone.
func (g *Group) Leave(id string, instance *string) int16 {
	if m := g.static(instance); m != nil && id == "" {
		id = m.ID
	}
	leaving, code := g.identify(id, instance)
	if leaving != nil {
		g.remove(func(m *Member) bool { return m == leaving })
	}
	return code
}

// Describe fills in the group's part of a DescribeGroups response.
func (g *Group) Describe(d *kmsg.DescribeGroupsResponseGroup) {
	d.State, d.ProtocolType = g.State, g.ProtocolType
	for _, m := range g.Active() {
		member := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: m.instance(), ClientID: m.Client.ID, ClientHost: m.Client.Host}
		if g.State == Stable {
			d.Protocol, member.ProtocolMetadata, member.MemberAssignment = g.Protocol, m.metadata(g.Protocol), m.Assignment
		}
		d.Members = append(d.Members, member)
	}
}
