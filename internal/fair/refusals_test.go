package fair

import (
	"testing"
	"time"
)

func TestLongDelaysEndInSmallGroups(t *testing.T) {
	t.Parallel()
	var b RefusalBudget
	begin := time.Now()
	b.Charge(2*RefusalBurst, RefusalRate, begin)
	ends := map[time.Duration]int{}
	for i := range 4000 {
		since := time.Duration(i) * time.Microsecond
		delay := b.Charge(1, RefusalRate, begin.Add(since))
		if delay < time.Second || delay > MaxRefusalDelay {
			t.Fatalf("delay %v, want one to four seconds", delay)
		}
		ends[since+delay]++
	}
	if most := int(MaxRefusalDelay / releaseStep); len(ends) < most/2 || len(ends) > most {
		t.Errorf("4,000 delays end at %d different times, want %d to %d", len(ends), most/2, most)
	}
}
