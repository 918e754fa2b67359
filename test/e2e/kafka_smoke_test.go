//go:build system || smoke

package e2e

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit/stack"
)

func TestKafkaAndHTTPReadEachOther(t *testing.T) {
	t.Parallel()
	s := start(t, stack.Options{Args: []string{"--kafka", "127.0.0.1:0"}})
	kafkaAndHTTPReadEachOther(newKafkaCluster(t, s.newCluster(t, "")))
}
