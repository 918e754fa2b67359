package kafka

import (
	"strconv"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
)

func TestLastTopicsOfABusyClusterEvictOnlyItsOwn(t *testing.T) {
	t.Parallel()
	var last lastTopics
	quiet := uuid.New()
	last.update(quiet, nil, []kafkawire.Topic{{Name: "kept"}, {Name: "deleted"}})
	last.update(quiet, []string{"deleted"}, nil)
	for i := range 10 * maxLastTopics {
		last.update(uuid.Nil, nil, []kafkawire.Topic{{Name: strconv.Itoa(i)}})
	}
	if last.get(quiet, "kept") == nil || last.get(quiet, "deleted") != nil || last.get(uuid.Nil, "kept") != nil {
		t.Error("want only the existing topic, and only for its cluster")
	}
}
