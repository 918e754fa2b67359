package main

import "testing"

func TestUnorderedQueueShowsRunningAndWaitingJobs(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.prints(`"maxLeases": 3`, "queues", "configure", "jobs", "--unordered", "--max-leases", "3", "--json")
	c.ok("push", "jobs", "1")
	c.prints("WAITING", "queues", "get", "jobs")
	c.fails("cannot be turned off", "queues", "configure", "jobs", "--unordered=false")
}

func TestRetryOptions(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.ok("queues", "configure", "q", "--retry-backoff", "250ms", "--retry-backoff-max", "1m", "--max-deliveries", "5")
	for _, want := range []string{`"retryBackoffMs": 250`, `"retryBackoffMaxMs": 60000`, `"maxDeliveries": 5`} {
		c.prints(want, "queues", "get", "q", "--json")
	}
	c.prints(`"retryBackoffMs": 0`, "queues", "configure", "q", "--retry-backoff", "0", "--json")
	c.fails("retryBackoffMaxMs must be", "queues", "configure", "q", "--retry-backoff-max", "2d")
}
