package kafka

import (
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/kafkawire"
)

// maxTopicAge is how long lastTopics keeps an entry. It exceeds sarama's default refresh interval of ten minutes.
const maxTopicAge = 15 * time.Minute

// lastTopics remembers topics from Metadata responses, to repeat them during an outage. An error in their place makes sarama
// forget the partitions, and then fail new records without a retry. Entries replace each other when their hashes collide.
// Safe for concurrent use.
type lastTopics [8192]atomic.Pointer[lastTopic]

type lastTopic struct {
	kafkawire.Topic
	cluster uuid.UUID
	seen    time.Time
}

type topicKey struct {
	cluster uuid.UUID
	name    string
}

var topicSeed = maphash.MakeSeed()

func (l *lastTopics) slot(cluster uuid.UUID, name string) *atomic.Pointer[lastTopic] {
	return &l[maphash.Comparable(topicSeed, topicKey{cluster, name})%uint64(len(l))]
}

// get returns a remembered topic, or nil.
func (l *lastTopics) get(cluster uuid.UUID, name string) *lastTopic {
	if t := l.slot(cluster, name).Load(); t != nil && t.cluster == cluster && t.Name == name && time.Since(t.seen) < maxTopicAge {
		return t
	}
	return nil
}

// topicsOrLast is topics, but during an outage it returns the remembered ones among names, along with the refusal.
func (c *conn) topicsOrLast(names []string) (list []kafkawire.Topic, r *refusal) {
	list, r = c.topics(names)
	last, cluster := &c.server.lastTopics, c.session.ClusterID()
	switch {
	case r == nil:
		exists := make(map[string]bool, len(list))
		for _, t := range list {
			exists[t.Name] = true
			last.slot(cluster, t.Name).Store(&lastTopic{t, cluster, time.Now()})
		}
		for _, name := range names {
			if t := last.get(cluster, name); t != nil && !exists[name] {
				last.slot(cluster, name).CompareAndSwap(t, nil)
			}
		}
	case c.ending == nil && slices.Contains(outages, r.Code): // the call was authorized
		for _, name := range names {
			if t := last.get(cluster, name); t != nil && !c.hides(kafkawire.Topics, name) {
				list = append(list, t.Topic)
			}
		}
	}
	return list, r
}
