package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/kafka/coordinator"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const (
	// maxCommitMetadata is Kafka's default of offset.metadata.max.bytes.
	maxCommitMetadata = 4096
	// maxTimestamp is the end of the year 9999, in milliseconds.
	maxTimestamp = 253402300799999
)

// listOffsets finds the start or end of partitions, or the first message stored at or after a time.
func (api *API) listOffsets(c *call, req *kmsg.ListOffsetsRequest) (kmsg.Response, error) {
	resp := kafkawire.Failed(req, kerr.UnknownTopicOrPartition.Code).(*kmsg.ListOffsetsResponse)
	var positions []coordinator.Position
	var outs []*kmsg.ListOffsetsResponseTopicPartition
	for i, t := range req.Topics {
		for j, p := range t.Partitions {
			switch out := &resp.Topics[i].Partitions[j]; {
			case p.Timestamp < -2:
				out.ErrorCode = kerr.UnsupportedVersion.Code
			case p.Partition >= 0 && kafkawire.ValidName(t.Topic):
				outs = append(outs, out)
				positions = append(positions, coordinator.Position{Topic: t.Topic, Partition: p.Partition, Timestamp: min(p.Timestamp, maxTimestamp)})
			}
		}
	}
	ctx, cancel := c.DBContext()
	defer cancel()
	known, err := api.DB.FindKafkaOffsets(ctx, c.Caller.Tenant, positions)
	for i, out := range outs {
		if known[i] {
			out.ErrorCode, out.Offset, out.Timestamp = 0, positions[i].Offset, positions[i].Timestamp
			if out.Offset >= 0 {
				out.LeaderEpoch = cmp.Or(positions[i].Epoch, -1)
			}
		}
	}
	return resp, err
}

// commit moves the group's cursors.
func (api *API) commit(c *call, req *kmsg.OffsetCommitRequest) (kmsg.Response, error) {
	if code := checkMember(req.Group, req.MemberID, req.InstanceID); code != 0 {
		return kafkawire.Failed(req, code), nil
	}
	counts := partitionCounts{}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			counts.want(t.Topic, p.Partition)
		}
	}
	if err := api.lookUp(c.Exchange, counts, true); err != nil {
		return nil, err
	}
	resp := kafkawire.Failed(req, 0).(*kmsg.OffsetCommitResponse)
	commit := coordinator.Commit{Tenant: c.Caller.Tenant, Group: req.Group, Member: req.MemberID, Instance: orEmpty(req.InstanceID), Generation: req.Generation}
	var pairs []store.Pair
	var outs []*kmsg.OffsetCommitResponseTopicPartition
	seen := map[store.Pair]bool{}
	for i, t := range req.Topics {
		for j, p := range t.Partitions {
			pair := store.Pair{Queue: t.Topic, Partition: kafkawire.PartitionName(p.Partition)}
			switch out := &resp.Topics[i].Partitions[j]; {
			case !counts.has(t.Topic, p.Partition):
				out.ErrorCode = kerr.UnknownTopicOrPartition.Code
			case len(orEmpty(p.Metadata)) > maxCommitMetadata:
				out.ErrorCode = kerr.OffsetMetadataTooLarge.Code
			case seen[pair]:
				out.ErrorCode = kerr.InvalidRequest.Code
			default:
				seen[pair], pairs, outs = true, append(pairs, pair), append(outs, out)
				// Every negative offset means a reset, and the smallest would overflow in SQL.
				commit.Offsets, commit.Metadata = append(commit.Offsets, max(p.Offset, -1)), append(commit.Metadata, []byte(orEmpty(p.Metadata)))
				commit.Epochs = append(commit.Epochs, p.LeaderEpoch)
			}
		}
	}
	if len(pairs) == 0 {
		return resp, nil
	}
	result, err := api.storeCommit(c.Exchange, &commit, pairs)
	if err != nil {
		return nil, err
	}
	if result.Code == 0 {
		api.recordCommit(&commit, pairs)
	}
	for i, out := range outs {
		if out.ErrorCode = result.Code; result.Code == 0 && !result.InRange[i] {
			out.ErrorCode = kerr.OffsetOutOfRange.Code
		}
	}
	return resp, nil
}

// recordCommit reports how many records a commit passed in each topic.
func (api *API) recordCommit(commit *coordinator.Commit, pairs []store.Pair) {
	byTopic := map[string]int64{}
	for i, pair := range pairs {
		byTopic[pair.Queue] += commit.Advanced[i]
	}
	for topic, records := range byTopic {
		api.Statistics.Committed(commit.Tenant, topic, commit.Group, records)
	}
}

func (api *API) storeCommit(x *httpapi.Exchange, commit *coordinator.Commit, pairs []store.Pair) (result coordinator.Committed, err error) {
	partitions, err := api.Resolve(&x.Caller, pairs)
	if err != nil {
		return result, err
	}
	for i := range partitions {
		commit.Partitions = append(commit.Partitions, partitions[i].UID)
	}
	if shareable(commit) {
		if shared := api.Commits.Do(x.Span, commit.Tenant, commit)[0]; shared.Err != nil || shared.Out {
			return coordinator.Committed{InRange: slices.Repeat([]bool{true}, len(pairs))}, shared.Err
		}
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	result, err = api.DB.CommitKafkaOffsets(ctx, commit, x.Caller.Caps.Grants.Groups)
	for _, queue := range result.Rewound {
		api.OnCursorsMoved(x.Caller.Tenant, queue, commit.Group)
	}
	if result.Code == kerr.CoordinatorLoadInProgress.Code { // a cached partition may be gone
		for _, pair := range pairs {
			api.ForgetQueue(x.Caller.Tenant, pair.Queue)
		}
	}
	return result, err
}

func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// fetchOffsets returns committed offsets, and -1 where the group has none. They have no leader epoch: sarama would send it back
// with every later commit, also after the epoch has ended.
func (api *API) fetchOffsets(c *call, req *kmsg.OffsetFetchRequest) (kmsg.Response, error) {
	if !kafkawire.ValidGroup(req.Group) {
		return kafkawire.Failed(req, kerr.InvalidGroupID.Code), nil
	}
	var topics []string // nil asks for all
	if req.Topics != nil {
		topics = []string{}
	}
	for _, t := range req.Topics {
		topics = append(topics, t.Topic)
	}
	ctx, cancel := c.DBContext()
	defer cancel()
	commits, err := api.DB.KafkaCommits(ctx, c.Caller.Tenant, req.Group, validOnly(topics, kafkawire.ValidName))
	if err != nil {
		return nil, err
	}
	type key struct {
		topic     string
		partition int32
	}
	found := make(map[key]*coordinator.Position, len(commits))
	for i := range commits {
		p := &commits[i]
		if found[key{p.Topic, p.Partition}] = p; topics != nil {
			continue
		}
		if i == 0 || commits[i-1].Topic != p.Topic {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: p.Topic})
		}
		last := &req.Topics[len(req.Topics)-1]
		last.Partitions = append(last.Partitions, p.Partition)
	}
	resp := kafkawire.Failed(req, 0).(*kmsg.OffsetFetchResponse)
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if out, p := &t.Partitions[i], found[key{t.Topic, t.Partitions[i].Partition}]; p != nil {
				out.Offset, out.Metadata = p.Offset, new(string(p.Metadata))
				c.size += len(p.Metadata)
			}
		}
	}
	return resp, c.ReserveResponse(int64(c.size))
}

// groupTopics lists the topics in which a group has offsets. It leaves out queues that only HTTP clients use.
func (api *API) groupTopics(x *httpapi.Exchange, group string) error {
	ctx, cancel := x.DBContext()
	defer cancel()
	commits, err := api.DB.KafkaCommits(ctx, x.Caller.Tenant, group, nil)
	if err != nil {
		return err
	}
	var queues, used []string
	for i := range commits {
		queues = append(queues, commits[i].Topic)
	}
	topics, err := api.DB.KafkaTopics(ctx, x.Caller.Tenant, distinct(queues))
	if err != nil {
		return err
	}
	for _, t := range topics {
		if t.Used {
			used = append(used, t.Name)
		}
	}
	return x.JSON(used)
}

// deleteOffsets deletes a group's cursors in a topic that none of its members reads.
func (api *API) deleteOffsets(x *httpapi.Exchange, d kafkawire.Deletion) error {
	ctx, cancel := x.DBContext()
	defer cancel()
	switch groups, err := api.DB.KafkaGroups(ctx, x.Caller.Tenant, []string{d.Group}); {
	case err != nil:
		return err
	case len(groups) == 0:
		return wire.Errorf(wire.NotFound, "group %q does not exist", d.Group)
	}
	g, err := api.DB.KafkaGroup(ctx, x.Caller.Tenant, d.Group)
	if err != nil {
		return err
	}
	if g.Subscribes(d.Queue) {
		return wire.Errorf(wire.Conflict, "a member of group %q subscribes to topic %q", d.Group, d.Queue)
	}
	exists, err := api.DB.DeleteKafkaOffsets(ctx, x.Caller.Tenant, d)
	if err != nil {
		return err
	}
	if !exists {
		return wire.Errorf(wire.NotFound, "topic %q does not exist", d.Queue)
	}
	api.OnCursorsMoved(x.Caller.Tenant, d.Queue, d.Group)
	return x.JSON(struct{}{})
}
