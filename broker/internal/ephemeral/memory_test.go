package ephemeral

import (
	"bytes"
	"testing"
	"time"

	"github.com/queengate/queengate/wire"
)

func TestTenantsThatFillTheirPlansLeaveMemoryForOthers(t *testing.T) {
	t.Parallel()
	const total, plan = 1 << 20, 1 << 18
	// fill pushes until the tenant is refused, and returns the bytes that it stored.
	fill := func(s *Service, limit *int64) int64 {
		tn := &tenant{service: s, queues: map[string]*queue{}, until: time.Now().Add(time.Hour)}
		t.Cleanup(func() { tn.close() })
		push := func(q *queue, now time.Time) error {
			return q.push("p", [][]byte{bytes.Repeat([]byte("1"), 1024)}, limit, now)
		}
		for tn.withQueue("q", &wire.Grants{}, push) == nil {
		}
		return tn.used.payload
	}
	shared := New(Deps{Tenancy: true}, Config{MaxBytes: total})
	if got := fill(shared, new(int64(plan))); got != plan {
		t.Errorf("the first tenant stored %d bytes, want its plan's %d", got, plan)
	}
	for n := 2; n <= 6; n++ {
		if fill(shared, new(int64(plan))) == 0 {
			t.Errorf("tenant %d stored nothing", n)
		}
	}
	if got := fill(New(Deps{}, Config{MaxBytes: total}), nil); got < total*3/4 {
		t.Errorf("without tenancy, %d of %d bytes were stored", got, total)
	}
}
