//go:build compat

package e2e

import "testing"

// The release's broker writes beside today's, and then alone, as after a rollback.
func TestReleasedBrokersLeaveTheDedupIndexExact(t *testing.T) {
	rel := lastRelease(t)
	s := startTwoCells(t)
	s.exec(t, "UPDATE queengate.cells SET class = 'dedicated', capacity_msgs_per_sec = 1e9") // as the plan of newMovable
	c := s.newMovable(t)
	url, _ := s.startBrokerOf(t, rel.server(), "local", s.dsn["local"], movePayloadKey)
	old := c.atBroker(url)
	for n := range 6 {
		c.pushThousands([]adminClient{c.api, old}[n%2], n, n+1, "queued")
	}
	c.awaitDedupIndex("local", 4095)
	c.pushThousands(old, 0, 6, "duplicate")
	c.pushThousands(old, 6, 12, "queued")

	c.pushThousands(c.atNewBroker("local"), 0, 12, "duplicate")
	c.awaitDedupIndex("local", 11_999)
	upgraded := c.atNewBroker("local")
	c.pushThousands(upgraded, 0, 12, "duplicate")
	c.pushThousands(upgraded, 12, 13, "queued")
	c.pushThousands(old, 12, 13, "duplicate")
}
