package park

import (
	"slices"
	"testing"
	"time"
)

func heldAt(level int) Outcome {
	return Outcome{Kind: Empty, Until: time.Now().Add(time.Hour), Held: level}
}

func TestHeldPartitionsWakeByLevel(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		p := reg.Join(key, Pin{})
		wantReady := func(want ...int64) {
			t.Helper()
			if got := p.Reserve(8); !slices.Equal(got, want) {
				t.Fatalf("partitions %v are ready, want %v", got, want)
			}
		}
		pushBurst(reg, 0, 4)
		wantReady(1, 2, 3, 4)
		p.Report([]Outcome{heldAt(4), heldAt(0), heldAt(3), heldAt(2)})
		reg.WakeHeld(key)
		wantReady(4, 3)
		p.Report([]Outcome{heldAt(2), heldAt(3)})
		wantReady()

		reg.WakeHeld(key)
		wantReady(4, 3)
		took := Outcome{Kind: Leased, Until: time.Now().Add(time.Hour)}
		p.Report([]Outcome{took, took})
		wantReady(1)

		time.Sleep(time.Millisecond)
		reg.WakeHeld(key) // during the claim
		p.Report([]Outcome{heldAt(4)})
		wantReady(1)
	})
}
