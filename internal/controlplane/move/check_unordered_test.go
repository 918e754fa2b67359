package move

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/movewire"
)

func TestUnorderedQueuesDoNotMoveToAnOlderBroker(t *testing.T) {
	t.Parallel()
	to := &survey{cell: "b", brokers: map[string]*movewire.Broker{"new:6632": {Unordered: true}, "old:6632": {}}}
	if err := checkUnordered(&survey{}, to); err != nil {
		t.Errorf("without an unordered queue: %v", err)
	}
	if err := checkUnordered(&survey{size: movewire.Size{Unordered: true}}, to); err == nil || !strings.Contains(err.Error(), "old:6632") {
		t.Errorf("with one: %v", err)
	}
}
