package kafka

import (
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

func TestTopicsOfABusyTenantEvictOnlyItsOwn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c topicCache
		quiet := make([]uuid.UUID, 100)
		for i := range quiet {
			quiet[i] = uuid.New()
			c.put(uuid.Max, quiet[i], kafkawire.Topic{Partitions: 1})
		}
		for range 2 * maxCachedTopics {
			c.put(uuid.Nil, uuid.New(), kafkawire.Topic{Partitions: 1})
		}
		for i, queue := range quiet {
			if c.get(queue).Partitions != 1 {
				t.Fatalf("topic %d of the quiet tenant was evicted", i)
			}
		}
	})
}
