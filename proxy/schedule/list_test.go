package schedule

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

func TestAPageEndsAtItsLimitOrItsPayloadBytes(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := w.addCluster("large", "local", 0)
	w.addCluster("other", "local", 1)
	var names []string
	payloadOf := func(name string) string { return `"` + name + strings.Repeat("x", 16_000) + `"` }
	for i := range 70 {
		name := fmt.Sprintf("s%02d", i)
		config := wire.ScheduleConfig{Queue: "q", Partition: "p", Cron: "@yearly", Timezone: "UTC", Payload: []byte(payloadOf(name))}
		if _, _, err := w.Put(c, name, config); err != nil {
			t.Fatal(err)
		}
		names = append(names, name)
	}
	const undecryptable = "s03"
	w.exec("UPDATE queengate.schedules SET payload = 'damaged' WHERE name = $1", undecryptable)

	for _, tc := range []struct {
		limit        int
		withPayloads bool
		pages        int
	}{{1000, false, 1}, {1000, true, 2}, {35, true, 2}, {30, false, 3}} {
		var listed []string
		pages := 0
		for after := new(""); after != nil; pages++ {
			page, err := w.List(c.ID, *after, tc.limit, tc.withPayloads)
			if err != nil {
				t.Fatal(err)
			}
			size := 0
			for _, s := range page.Schedules {
				want := ""
				if tc.withPayloads && s.Name != undecryptable {
					want = payloadOf(s.Name)
				}
				if string(s.Payload) != want {
					t.Errorf("%+v: %s has the payload %.20s", tc, s.Name, s.Payload)
				}
				listed = append(listed, s.Name)
				size += len(s.Payload)
			}
			if size > maxPagePayloadBytes {
				t.Errorf("%+v: a page has %d bytes of payloads", tc, size)
			}
			after = page.NextAfter
		}
		if pages != tc.pages || !slices.Equal(listed, names) {
			t.Errorf("%+v: got %d pages with %v", tc, pages, listed)
		}
	}
}
