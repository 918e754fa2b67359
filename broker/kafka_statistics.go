package broker

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/activity"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// kafkaStatistics records Kafka consumers in the throughput history and in the activity of groups.
type kafkaStatistics struct{ b *Broker }

// Fetched implements kafka.Statistics.
func (s kafkaStatistics) Fetched(tenant uuid.UUID, r *wire.FetchResult) {
	s.b.history.Fetched(tenant, r, s.b.clock.database(time.Now()))
}

// Heartbeat implements kafka.Statistics. It counts as a poll, because a fetch names no group.
func (s kafkaStatistics) Heartbeat(tenant uuid.UUID, group string) {
	s.b.activity.Begin(activity.OfKafkaMembers(tenant, group)).End(false)
}

// Committed implements kafka.Statistics. It counts as a poll, and as an ack of the records that the commit passed.
func (s kafkaStatistics) Committed(tenant uuid.UUID, topic, group string, records int64) {
	key := activity.OnQueue(tenant, topic, group)
	s.b.activity.Begin(key).End(false)
	if records > 0 {
		s.b.activity.Acked(key)
		s.b.history.Add(tenant, topic, store.Activity{AckRequests: 1, AckSuccess: records})
	}
}
