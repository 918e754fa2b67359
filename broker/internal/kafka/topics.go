package kafka

import (
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/internal/fair"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const (
	maxCachedTopics = 50_000
	// topicIdleAfter is the age from which a full topicCache evicts an entry for any tenant. It also has those of deleted queues.
	topicIdleAfter = time.Minute
)

// topicCache remembers topics by the id of their queue. An entry can only be behind, never wrong: partition counts grow,
// and a queue that is created again has another id. Safe for concurrent use.
type topicCache struct {
	mu     sync.RWMutex
	topics *fair.Map[uuid.UUID, uuid.UUID, kafkawire.Topic] // by tenant and queue; nil before the first put
}

func (c *topicCache) get(queue uuid.UUID) kafkawire.Topic {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.topics != nil {
		if t := c.topics.Get(queue); t != nil {
			return *t
		}
	}
	return kafkawire.Topic{}
}

func (c *topicCache) put(tenant, queue uuid.UUID, t kafkawire.Topic) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.topics == nil {
		c.topics = fair.NewMap[uuid.UUID, uuid.UUID, kafkawire.Topic](maxCachedTopics, topicIdleAfter)
	}
	c.topics.Put(tenant, queue, t, 1)
}

// partitionCounts maps topics to numbers of partitions.
type partitionCounts map[string]int32

// want raises a topic's count to include a partition.
func (p partitionCounts) want(topic string, partition int32) {
	if kafkawire.ValidName(topic) && partition >= 0 && partition < kafkawire.MaxPartitions {
		p[topic] = max(p[topic], partition+1)
	}
}

func (p partitionCounts) has(topic string, partition int32) bool {
	return partition >= 0 && partition < p[topic]
}

// lookUp replaces the counts that a request needs with those that exist, 0 for an unknown topic. With use, it also marks the
// topics as used.
func (api *API) lookUp(x *httpapi.Exchange, counts partitionCounts, use bool) error {
	var missed, unused []string
	queues := map[string]uuid.UUID{}
	for name, needed := range counts {
		q, err := api.Queue(x.Caller.Tenant, name)
		if err != nil {
			return err
		}
		if q != nil {
			if t := api.topics.get(q.UID); t.Partitions >= needed && (t.Used || !use) {
				counts[name] = t.Partitions
				continue
			}
			queues[name] = q.UID
		}
		counts[name], missed = 0, append(missed, name)
	}
	if missed == nil {
		return nil
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	topics, err := api.DB.KafkaTopics(ctx, x.Caller.Tenant, missed)
	for _, t := range topics {
		if id, ok := queues[t.Name]; ok {
			api.topics.put(x.Caller.Tenant, id, t)
		} else {
			api.ForgetQueue(x.Caller.Tenant, t.Name) // another broker has just created it
		}
		if counts[t.Name] = t.Partitions; use && !t.Used {
			unused = append(unused, t.Name)
		}
	}
	if err != nil || unused == nil {
		return err
	}
	return api.DB.UseKafkaTopics(ctx, x.Caller.Tenant, unused)
}

func (api *API) listTopics(x *httpapi.Exchange, names []string) error {
	ctx, cancel := x.DBContext()
	defer cancel()
	topics, err := api.DB.KafkaTopics(ctx, x.Caller.Tenant, validOnly(names, kafkawire.ValidName))
	if err != nil {
		return err
	}
	return x.JSON(topics)
}

// validOnly drops the names that the database could not compare. It keeps nil apart from empty.
func validOnly(names []string, valid func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !valid(name) })
}

func (api *API) changeTopic(x *httpapi.Exchange, c kafkawire.TopicChange) error {
	ctx, cancel := x.DBContext()
	defer cancel()
	create := x.Route != kafkawire.AlterTopic
	if err := api.DB.ChangeKafkaTopic(ctx, x.Caller.Tenant, c, create, x.Caller.Caps); err != nil {
		return err
	}
	api.OnConfigured(x.Caller.Tenant, c.Queue)
	// The change has succeeded, so a failed read only leaves the details out.
	if topics, err := api.DB.KafkaTopics(ctx, x.Caller.Tenant, []string{c.Queue}); err == nil && len(topics) == 1 {
		return x.JSON(topics[0])
	}
	return x.JSON(struct{}{})
}

// deleteRecords commits each partition on its own, so that it never holds two of them against producers.
func (api *API) deleteRecords(x *httpapi.Exchange, d kafkawire.RecordDeletion) error {
	if len(d.Offsets) != len(d.Partitions) {
		return wire.Errorf(wire.InvalidRequest, "each partition needs an offset")
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	defer api.OnFreed()
	results := make([]kafkawire.LogStart, len(d.Partitions))
	for i, partition := range d.Partitions {
		var err error
		if results[i], err = api.DB.DeleteKafkaRecords(ctx, x.Caller.Tenant, d.Queue, partition, d.Offsets[i]); err != nil {
			return err
		}
	}
	return x.JSON(results)
}
