package kafka

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// Each topic or group of an administrative request is a call of its own, with its own charge, audit entry and result.

// deleteQueue is the route of the HTTP API.
var deleteQueue, _, _ = wire.Match("DELETE", []byte("/api/v1/resources/queues/q"))

// changeTopic creates or alters a topic. conflict is the error for a change that the topic's state forbids. Unless result is nil,
// it receives the *kafkawire.Topic as it is afterwards, if the broker returns it.
func (c *conn) changeTopic(route *wire.Route, change kafkawire.TopicChange, conflict *kerr.Error, result any) (code int16, message *string) {
	if !kafkawire.ValidName(change.Queue) {
		return kerr.InvalidTopicException.Code, new(invalidTopic)
	}
	call := &Call{Route: route, Target: change.Queue, DryRun: change.ValidateOnly}
	if change.RetentionSeconds != nil {
		call.Cost.Retention = int64(*change.RetentionSeconds)
	}
	if route == kafkawire.CreateTopic && !change.ValidateOnly {
		call.Cost.Pairs = []quota.Pair{{Queue: change.Queue}}
	}
	r := c.doJSON(call, change, result)
	return r.adminError(conflict), r.message()
}

// adminError returns the code for the result of a call about a topic; r may be nil.
func (r *refusal) adminError(conflict *kerr.Error) int16 {
	switch {
	case r == nil:
		return 0
	case r.Code == wire.Conflict:
		return conflict.Code
	case r.Code == wire.NotFound:
		return kerr.UnknownTopicOrPartition.Code
	}
	return r.choose(kerr.RequestTimedOut, kerr.TopicAuthorizationFailed)
}

var invalidPartitions = fmt.Sprintf("a topic has 1 to %d partitions", kafkawire.MaxPartitions)

func (c *conn) createTopics(req *kmsg.CreateTopicsRequest) kmsg.Response {
	resp, named := kmsg.NewPtrCreateTopicsResponse(), map[string]int{}
	for _, t := range req.Topics {
		named[t.Topic]++
	}
	for _, t := range req.Topics {
		out := kmsg.NewCreateTopicsResponseTopic()
		switch times := named[t.Topic]; {
		case times == 0: // it has its result
			continue
		case times > 1:
			out.ErrorCode, out.ErrorMessage = kerr.InvalidRequest.Code, new("the request names the topic more than once")
			delete(named, t.Topic)
		}
		change := kafkawire.TopicChange{Queue: t.Topic, Partitions: t.NumPartitions, ValidateOnly: req.ValidateOnly}
		if change.Partitions == -1 {
			change.Partitions = max(int32(len(t.ReplicaAssignment)), defaultPartitions)
		}
		if change.Partitions < 1 || change.Partitions > kafkawire.MaxPartitions {
			out.ErrorCode, out.ErrorMessage = kerr.InvalidPartitions.Code, &invalidPartitions
		}
		var created kafkawire.Topic
		for _, config := range t.Configs {
			if err := c.applyConfig(&change, config.Name, config.Value); err != nil {
				out.ErrorCode, out.ErrorMessage = kerr.InvalidConfig.Code, new(err.Error())
			}
		}
		if change.CleanupPolicy != nil {
			created.CleanupPolicy = *change.CleanupPolicy
		}
		if created.CleanupPolicy != "" && slices.ContainsFunc(t.Configs, func(s kmsg.CreateTopicsRequestTopicConfig) bool { return promisesRemoval(s.Name, s.Value) }) {
			out.ErrorCode, out.ErrorMessage = kerr.InvalidConfig.Code, new(noRemoval)
		}
		if change.RetentionSeconds != nil {
			created.RetentionSeconds = *change.RetentionSeconds
		}
		if out.Topic = t.Topic; out.ErrorCode == 0 {
			out.ErrorCode, out.ErrorMessage = c.changeTopic(kafkawire.CreateTopic, change, kerr.TopicAlreadyExists, &created)
		}
		if out.ErrorCode == 0 {
			out.TopicID, out.NumPartitions, out.ReplicationFactor = created.ID, change.Partitions, 1
			for _, config := range c.configsOf(created) {
				out.Configs = append(out.Configs, kmsg.CreateTopicsResponseTopicConfig{
					Name: config.Name, Value: config.Value, ReadOnly: config.ReadOnly, Source: int8(config.Source),
				})
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (c *conn) createPartitions(req *kmsg.CreatePartitionsRequest) kmsg.Response {
	resp := kmsg.NewPtrCreatePartitionsResponse()
	for _, t := range req.Topics {
		out := kmsg.CreatePartitionsResponseTopic{Topic: t.Topic, ErrorCode: kerr.InvalidPartitions.Code, ErrorMessage: &invalidPartitions}
		if t.Count >= 1 && t.Count <= kafkawire.MaxPartitions {
			change := kafkawire.TopicChange{Queue: t.Topic, Partitions: t.Count, ValidateOnly: req.ValidateOnly}
			out.ErrorCode, out.ErrorMessage = c.changeTopic(kafkawire.AlterTopic, change, kerr.InvalidPartitions, nil)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (c *conn) deleteTopics(req *kmsg.DeleteTopicsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteTopicsResponse()
	for _, name := range req.TopicNames { // before version 6
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	for _, t := range req.Topics {
		out := kmsg.DeleteTopicsResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		if t.Topic == nil {
			out.Topic, out.ErrorCode = c.topicName(t.TopicID)
		}
		if out.ErrorCode == 0 {
			out.ErrorCode, out.ErrorMessage = c.deleteTopic(*out.Topic)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// topicName returns the name of the topic with an id, or an error code.
func (c *conn) topicName(id [16]byte) (*string, int16) {
	all, r := c.topics(nil)
	if r != nil {
		return nil, r.adminError(kerr.InvalidRequest)
	}
	if i := slices.IndexFunc(all, func(t kafkawire.Topic) bool { return t.ID == id }); i >= 0 {
		return &all[i].Name, 0
	}
	return nil, kerr.UnknownTopicID.Code
}

func (c *conn) deleteTopic(name string) (code int16, message *string) {
	if !kafkawire.ValidName(name) {
		return kerr.UnknownTopicOrPartition.Code, nil
	}
	var result struct{ Existed bool }
	deleted, r := c.do(&Call{Route: deleteQueue, Target: name})
	if r == nil {
		r = decodeJSON(deleted, &result)
	}
	if r == nil && !result.Existed {
		return kerr.UnknownTopicOrPartition.Code, nil
	}
	return r.adminError(kerr.InvalidRequest), r.message()
}

func (c *conn) deleteRecords(req *kmsg.DeleteRecordsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteRecordsResponse()
	for _, t := range req.Topics {
		d, code := kafkawire.RecordDeletion{Queue: t.Topic}, kerr.UnknownTopicOrPartition.Code
		for _, p := range t.Partitions {
			d.Partitions, d.Offsets = append(d.Partitions, p.Partition), append(d.Offsets, p.Offset)
		}
		var results []kafkawire.LogStart
		if kafkawire.ValidName(t.Topic) {
			code = c.doJSON(&Call{Route: kafkawire.DeleteRecords, Target: t.Topic}, d, &results).adminError(kerr.InvalidRequest)
		}
		out := kmsg.DeleteRecordsResponseTopic{Topic: t.Topic}
		for i, partition := range d.Partitions {
			result := kafkawire.LogStart{Offset: -1, Code: code}
			if i < len(results) {
				result = results[i]
			}
			out.Partitions = append(out.Partitions, kmsg.DeleteRecordsResponseTopicPartition{Partition: partition, LowWatermark: result.Offset, ErrorCode: result.Code})
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// deleteInGroup deletes a group or some of its offsets, and returns the error code.
func (c *conn) deleteInGroup(route *wire.Route, d kafkawire.Deletion, conflict, missing *kerr.Error) int16 {
	if !kafkawire.ValidGroup(d.Group) {
		return kerr.InvalidGroupID.Code
	}
	switch r := c.doJSON(&Call{Route: route, Target: d.Group}, d, nil); {
	case r == nil:
		return 0
	case r.Code == wire.Conflict:
		return conflict.Code
	case r.Code == wire.NotFound:
		return missing.Code
	default:
		return r.groupError()
	}
}

func (c *conn) deleteGroups(req *kmsg.DeleteGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteGroupsResponse()
	for _, name := range req.Groups {
		code := c.deleteInGroup(kafkawire.DeleteGroup, kafkawire.Deletion{Group: name}, kerr.NonEmptyGroup, kerr.GroupIDNotFound)
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: code})
	}
	return resp
}

func (c *conn) deleteOffsets(req *kmsg.OffsetDeleteRequest) kmsg.Response {
	names := []string{}
	for _, t := range req.Topics {
		names = append(names, t.Topic)
	}
	topics, r := c.topics(names)
	if r != nil {
		return &kmsg.OffsetDeleteResponse{ErrorCode: r.groupError()}
	}
	counts := map[string]int32{}
	for _, t := range topics {
		counts[t.Name] = t.Partitions
	}
	resp := kmsg.NewPtrOffsetDeleteResponse()
	for _, t := range req.Topics {
		d, code := kafkawire.Deletion{Group: req.Group, Queue: t.Topic}, kerr.UnknownTopicOrPartition.Code
		for _, p := range t.Partitions {
			d.Partitions = append(d.Partitions, p.Partition)
		}
		if kafkawire.ValidName(t.Topic) { // also if it is not listed, so that a client without the right learns only that
			code = c.deleteInGroup(kafkawire.DeleteOffsets, d, kerr.GroupSubscribedToTopic, kerr.GroupIDNotFound)
		}
		if code == kerr.GroupIDNotFound.Code {
			if counts[t.Topic] > 0 {
				return &kmsg.OffsetDeleteResponse{ErrorCode: code}
			}
			code = kerr.UnknownTopicOrPartition.Code
		}
		out := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, partition := range d.Partitions {
			result := kmsg.OffsetDeleteResponseTopicPartition{Partition: partition, ErrorCode: code}
			if code == 0 && (partition < 0 || partition >= counts[t.Topic]) {
				result.ErrorCode = kerr.UnknownTopicOrPartition.Code
			}
			out.Partitions = append(out.Partitions, result)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}
