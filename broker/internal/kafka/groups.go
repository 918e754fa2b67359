package kafka

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const (
	// maxProtocols bounds the assignors of one member.
	maxProtocols = 16
	// A waiting member reads its group's state after firstPoll, and then ever less often: at least every slowestPoll plus a
	// millisecond per member, so that a group causes at most a thousand reads a second.
	firstPoll, slowestPoll = 10 * time.Millisecond, 100 * time.Millisecond
)

// checkMember returns the error code for names that cannot exist. member may be empty.
func checkMember(group, member string, instance *string) int16 {
	switch {
	case !kafkawire.ValidGroup(group):
		return kerr.InvalidGroupID.Code
	case member != "" && !kafkawire.ValidName(member):
		return kerr.UnknownMemberID.Code
	case instance != nil && !kafkawire.ValidName(*instance):
		return kerr.InvalidRequest.Code
	}
	return 0
}

func checkJoin(req *kmsg.JoinGroupRequest) int16 {
	session := time.Duration(req.SessionTimeoutMillis) * time.Millisecond
	switch {
	case session < coordinator.MinSession || session > coordinator.MaxSession:
		return kerr.InvalidSessionTimeout.Code
	case !kafkawire.ValidName(req.ProtocolType) || len(req.Protocols) == 0 || len(req.Protocols) > maxProtocols,
		slices.ContainsFunc(req.Protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return !kafkawire.ValidName(p.Name) }):
		return kerr.InconsistentGroupProtocol.Code
	}
	return checkMember(req.Group, req.MemberID, req.InstanceID)
}

func (api *API) update(c *call, group string, create bool, apply func(*coordinator.Group)) error {
	ctx, cancel := c.DBContext()
	defer cancel()
	return api.DB.UpdateKafkaGroup(ctx, c.Caller.Tenant, group, create, c.Caller.Caps.Grants.Groups, apply)
}

func (api *API) touch(c *call, group, member string) (coordinator.Status, error) {
	ctx, cancel := c.DBContext()
	defer cancel()
	st, err := api.DB.TouchKafkaMember(ctx, c.Caller.Tenant, group, member)
	if err == nil && st.Known {
		api.Statistics.Heartbeat(c.Caller.Tenant, group)
	}
	return st, err
}

// await keeps a member alive while its request waits, holding neither a turn nor a connection. It reports true when the
// request should be applied again, and false when the gateway should get the StillWaiting response.
func (api *API) await(c *call, group, member string, members int, waits func(coordinator.Status) bool) (again bool, _ error) {
	c.EndTurn()
	for pause := firstPoll; time.Since(c.Begin) < kafkawire.GroupWait; pause = min(2*pause, slowestPoll) {
		if pause == slowestPoll && api.Draining() { // not at once: the gateway repeats the request, perhaps to this broker
			break
		}
		time.Sleep(pause + time.Duration(members)*time.Millisecond)
		if c.HangUp.Gone() {
			break
		}
		switch st, err := api.touch(c, group, member); {
		case err != nil:
			return false, err
		case !st.Known || st.Due || !waits(st):
			return true, c.TakeTurn()
		}
	}
	return false, nil
}

func (api *API) join(c *call, req *kmsg.JoinGroupRequest) (_ kmsg.Response, err error) {
	if code := checkJoin(req); code != 0 {
		return kafkawire.Failed(req, code), nil
	}
	if req.Version == 0 {
		req.RebalanceTimeoutMillis = req.SessionTimeoutMillis
	}
	var resp *kmsg.JoinGroupResponse
	var members int
	for again := true; again && err == nil; {
		err = api.update(c, req.Group, req.MemberID == "", func(g *coordinator.Group) {
			resp, members = g.Join(req, c.from, c.from.ID+"-"+uuid.NewString()), len(g.Members)
		})
		if err != nil || resp.ErrorCode != kafkawire.StillWaiting {
			break
		}
		req.MemberID = resp.MemberID
		again, err = api.await(c, req.Group, req.MemberID, members, func(st coordinator.Status) bool {
			return st.State == coordinator.Preparing && st.JoinedFor > st.Generation
		})
	}
	return resp, err
}

func (api *API) sync(c *call, req *kmsg.SyncGroupRequest) (_ kmsg.Response, err error) {
	if code := checkMember(req.Group, req.MemberID, req.InstanceID); code != 0 {
		return kafkawire.Failed(req, code), nil
	}
	var resp *kmsg.SyncGroupResponse
	var members int
	for again := true; again && err == nil; {
		err = api.update(c, req.Group, false, func(g *coordinator.Group) { resp, members = g.Sync(req), len(g.Members) })
		if err != nil || resp.ErrorCode != kafkawire.StillWaiting {
			break
		}
		again, err = api.await(c, req.Group, req.MemberID, members, func(st coordinator.Status) bool {
			return st.State == coordinator.Completing && st.Generation == req.Generation
		})
	}
	return resp, err
}

// heartbeat locks the group only if the member is unknown or behind, or if another member must be expired.
func (api *API) heartbeat(c *call, req *kmsg.HeartbeatRequest) (kmsg.Response, error) {
	resp := &kmsg.HeartbeatResponse{ErrorCode: checkMember(req.Group, req.MemberID, req.InstanceID)}
	if resp.ErrorCode != 0 {
		return resp, nil
	}
	switch st, err := api.touch(c, req.Group, req.MemberID); {
	case err != nil:
		return nil, err
	case !st.Known || st.Due || st.Generation != req.Generation:
		return resp, api.update(c, req.Group, false, func(g *coordinator.Group) { resp.ErrorCode = g.Heartbeat(req) })
	case st.State == coordinator.Preparing:
		resp.ErrorCode = kerr.RebalanceInProgress.Code
	}
	return resp, nil
}

func (api *API) leave(c *call, req *kmsg.LeaveGroupRequest) (kmsg.Response, error) {
	resp := &kmsg.LeaveGroupResponse{ErrorCode: checkMember(req.Group, "", nil)}
	if resp.ErrorCode != 0 {
		return resp, nil
	}
	return resp, api.update(c, req.Group, false, func(g *coordinator.Group) {
		if resp.Members = nil; req.Version < 3 {
			resp.ErrorCode = g.Leave(req.MemberID, nil)
		}
		for _, m := range req.Members {
			resp.Members = append(resp.Members, kmsg.LeaveGroupResponseMember{MemberID: m.MemberID, InstanceID: m.InstanceID, ErrorCode: g.Leave(m.MemberID, m.InstanceID)})
		}
	})
}

func (api *API) listGroups(c *call, req *kmsg.ListGroupsRequest) (kmsg.Response, error) {
	ctx, cancel := c.DBContext()
	defer cancel()
	groups, err := api.DB.KafkaGroups(ctx, c.Caller.Tenant, nil)
	resp := kmsg.NewPtrListGroupsResponse()
	for _, g := range groups {
		if len(req.StatesFilter) == 0 || slices.ContainsFunc(req.StatesFilter, func(s string) bool { return strings.EqualFold(s, g.State) }) {
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: g.Name, ProtocolType: g.ProtocolType, GroupState: g.State})
		}
	}
	return resp, err
}

func (api *API) describeGroups(c *call, req *kmsg.DescribeGroupsRequest) (kmsg.Response, error) {
	req.Groups = distinct(req.Groups) // a repeated name must not multiply the response
	resp := kafkawire.Failed(req, 0).(*kmsg.DescribeGroupsResponse)
	ctx, cancel := c.DBContext()
	defer cancel()
	groups, err := api.DB.KafkaGroups(ctx, c.Caller.Tenant, validOnly(req.Groups, kafkawire.ValidGroup))
	if err != nil {
		return nil, err
	}
	known := map[string]coordinator.Summary{}
	for _, g := range groups {
		known[g.Name] = g
		c.size += g.Bytes
	}
	if err := c.ReserveResponse(int64(c.size)); err != nil {
		return nil, err
	}
	for i := range resp.Groups {
		d := &resp.Groups[i]
		switch summary, ok := known[d.Group]; {
		case !ok:
			d.State = "Dead"
		case summary.Members == 0:
			d.State, d.ProtocolType = summary.State, summary.ProtocolType
		default:
			g, err := api.DB.KafkaGroup(ctx, c.Caller.Tenant, d.Group)
			if err != nil {
				return nil, err
			}
			g.Describe(d)
		}
	}
	return resp, nil
}

// distinct removes repeated names and keeps the order. The result is not nil.
func distinct(names []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(append([]string{}, names...), func(name string) bool {
		repeated := seen[name]
		seen[name] = true
		return repeated
	})
}

// deleteGroup deletes the offsets of a group without members.
func (api *API) deleteGroup(x *httpapi.Exchange, d kafkawire.Deletion) error {
	ctx, cancel := x.DBContext()
	defer cancel()
	switch groups, err := api.DB.KafkaGroups(ctx, x.Caller.Tenant, []string{d.Group}); {
	case err != nil:
		return err
	case len(groups) == 0:
		return wire.Errorf(wire.NotFound, "group %q does not exist", d.Group)
	case groups[0].Members > 0:
		return wire.Errorf(wire.Conflict, "group %q has members", d.Group)
	}
	deleted, err := api.DB.DeleteGroup(ctx, x.Caller.Tenant, d.Group, "", true)
	if err != nil {
		return err
	}
	for _, queue := range deleted.Queues {
		api.OnCursorsMoved(x.Caller.Tenant, queue, d.Group)
	}
	return x.JSON(struct{}{})
}
