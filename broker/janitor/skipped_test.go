package janitor

import (
	"fmt"
	"testing"
	"time"
)

// Earlier releases imported such rows. There are more of them than fit on a work list, and they come first.
func TestInvalidPartitionsDoNotStopRetention(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]string{
		"a counter overflows": "retained_bytes = -9223372036854775808",
		"nothing to remove":   "log_start = 1",
	} {
		w := newBareWorld(t)
		w.j = w.janitor(w.Store, Config{BatchSize: 1})
		w.queue("q", `"retentionEnabled":true,"retentionSeconds":60`)
		for i := range w.j.cfg.page() + 2 {
			w.push(w.partition("q", fmt.Sprint(i)), 2*time.Hour, 1)
		}
		w.exec("UPDATE queen.log_partitions SET " + damage)
		valid := w.partition("q", "valid")
		w.push(valid, time.Hour, 1)
		w.turn()
		if got := w.log(valid); got != "1..1" {
			t.Errorf("%s: the valid partition has the offsets %s, want none", name, got)
		}
	}
}
