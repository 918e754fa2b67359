package kafka

import (
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

// maxTopicAge is how long lastTopics keeps an entry. It exceeds sarama's default refresh interval of ten minutes.
const maxTopicAge = 15 * time.Minute

const maxLastTopics = 8192

// lastTopics remembers topics from Metadata responses, to repeat them during an outage. An error in their place makes sarama
// forget the partitions, and then fail new records without a retry. Safe for concurrent use.
type lastTopics struct {
	mu     sync.Mutex
	topics *fair.Map[uuid.UUID, topicKey, lastTopic] // nil before the first update
}

type lastTopic struct {
	kafkawire.Topic
	seen time.Time
}

type topicKey struct {
	cluster uuid.UUID
	name    string
}

// update records the topics that a request for names has found, and forgets its other names.
func (l *lastTopics) update(cluster uuid.UUID, names []string, found []kafkawire.Topic) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.topics == nil {
		l.topics = fair.NewMap[uuid.UUID, topicKey, lastTopic](maxLastTopics, maxTopicAge)
	}
	for _, name := range names {
		l.topics.Remove(topicKey{cluster, name})
	}
	now := time.Now()
	for _, t := range found {
		l.topics.Put(cluster, topicKey{cluster, t.Name}, lastTopic{t, now}, 1)
	}
}

// get returns a remembered topic, or nil.
func (l *lastTopics) get(cluster uuid.UUID, name string) *lastTopic {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.topics != nil {
		if t := l.topics.Get(topicKey{cluster, name}); t != nil && time.Since(t.seen) < maxTopicAge {
			return t
		}
	}
	return nil
}

// topicsOrLast is topics, but during an outage it returns the remembered ones among names, along with the refusal.
func (c *conn) topicsOrLast(names []string) (list []kafkawire.Topic, r *refusal) {
	list, r = c.topics(names)
	last, cluster := &c.server.lastTopics, c.session.ClusterID()
	switch {
	case r == nil:
		last.update(cluster, names, list)
	case c.ending == nil && slices.Contains(outages, r.Code): // the call was authorized
		for _, name := range names {
			if t := last.get(cluster, name); t != nil && !c.hides(kafkawire.Topics, name) {
				list = append(list, t.Topic)
			}
		}
	}
	return list, r
}
