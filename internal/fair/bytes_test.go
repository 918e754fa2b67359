package fair

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBytesLeaveRoomForOtherOwnersAndSmallRequests(t *testing.T) {
	t.Parallel()
	b := NewBytes[string](128)
	for _, c := range []struct {
		owner      string
		size, want int64
	}{{"a", 16, 64}, {"a", 1, 21}, {"b", 16, 16}, {"c", 16, 0}, {"c", 1, 18}} {
		var got int64
		for b.TryAcquire(c.owner, c.size) {
			got += c.size
		}
		if got != c.want {
			t.Errorf("%s got %d in requests of %d, want %d", c.owner, got, c.size, c.want)
		}
	}
}

func TestBytesServeAnOversizedNewcomerBeforeBusyOwners(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBytes[string](128)
		for _, owner := range []string{"a", "b", "c"} {
			b.TryAcquire(owner, 30)
		}
		got := make(chan bool)
		go func() { got <- b.Acquire("new", 1000, time.Minute, nil) }()
		synctest.Wait()
		if b.Acquire("a", 2, time.Second, nil) {
			t.Error("a busy owner overtook the newcomer")
		}
		b.Resize("a", 30, 0)
		if !<-got {
			t.Error("the newcomer was not served")
		}
		b.Resize("new", 1000, 0)
		if got, want := b.Stats(), (SemaphoreStats{Free: 68, Refused: 1, Turns: 1}); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
	})
}
