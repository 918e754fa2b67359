package proxy

import (
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

func TestNoRequestFailsBesideABrokerThatRejectsTheKey(t *testing.T) {
	t.Parallel()
	w, brokers := crew(t, 2, func(c *Config) { c.ProbeInterval = 100 * time.Millisecond }, nil)
	push := func() {
		if r := w.ask(w.push(aPush)); r.StatusCode != 201 {
			t.Fatalf("got %d %q", r.StatusCode, r.body)
		}
	}
	push()
	await(t, brokers[0].seen)
	brokers[0].wary.Store(true)
	for range 10 {
		push()
		await(t, brokers[1].seen)
	}
	brokers[0].wary.Store(false)
	testkit.Eventually(t, testkit.Patience, "pushes to return to the first broker", func() bool {
		push()
		return len(brokers[0].seen) > 0
	})

	brokers[0].wary.Store(true)
	brokers[1].wary.Store(true)
	if r := w.ask(w.push(aPush)); r.StatusCode != 502 {
		t.Errorf("when all brokers reject the key: got %d %q, want 502", r.StatusCode, r.body)
	}
}
