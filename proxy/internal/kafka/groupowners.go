package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

// checkOffsets returns the response that refuses req if it would bring new topics into another team's group, and otherwise nil.
// That is a group with offsets in a topic that the restricted credential may not consume. Topics in which the group has offsets
// already stay allowed, or one stray commit would lock out every team.
func (c *conn) checkOffsets(req kmsg.Request, group string, topics []string) kmsg.Response {
	if !kafkawire.ValidGroup(group) || c.session.Allows(kafkawire.JoinGroup.Class) {
		return nil // the broker refuses the name, or only other rights are restricted
	}
	var committed []string
	if r := c.doJSON(&Call{Route: kafkawire.GroupTopics}, group, &committed); r != nil {
		return c.refuse(req, r)
	}
	slices.Sort(committed)
	adds := len(topics) == 0 || slices.ContainsFunc(topics, func(topic string) bool {
		_, found := slices.BinarySearch(committed, topic)
		return !found
	})
	if adds && slices.ContainsFunc(committed, func(topic string) bool { return c.denies(kafkawire.JoinGroup, topic) }) {
		return kafkawire.Failed(req, kerr.GroupAuthorizationFailed.Code)
	}
	return nil
}

// groupTopic is a topic within a group.
type groupTopic struct{ group, topic string }

// maxCheckedCommits bounds conn.checkedCommits. Forgetting an entry costs one more check.
const maxCheckedCommits = 100

// checkCommit is checkOffsets for a commit without membership. A connection checks each group and topic once.
func (c *conn) checkCommit(req *kmsg.OffsetCommitRequest) kmsg.Response {
	var topics []string
	for _, t := range req.Topics {
		if kafkawire.ValidName(t.Topic) && !c.hides(kafkawire.OffsetCommit, t.Topic) && !slices.Contains(c.checkedCommits, groupTopic{req.Group, t.Topic}) {
			topics = append(topics, t.Topic)
		}
	}
	if topics == nil || !kafkawire.ValidGroup(req.Group) {
		return nil
	}
	if refused := c.checkOffsets(req, req.Group, topics); refused != nil {
		return refused
	}
	for _, topic := range topics {
		if len(c.checkedCommits) == maxCheckedCommits {
			c.checkedCommits = nil
		}
		c.checkedCommits = append(c.checkedCommits, groupTopic{req.Group, topic})
	}
	return nil
}

func subscribedTopics(req *kmsg.JoinGroupRequest) (topics []string) {
	for _, p := range req.Protocols {
		var subscription kmsg.ConsumerMemberMetadata
		if subscription.ReadFrom(p.Metadata) == nil {
			topics = append(topics, subscription.Topics...)
		}
	}
	return topics
}
