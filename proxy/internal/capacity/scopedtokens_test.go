package capacity

import (
	"testing"
	"time"
)

func TestScopedTokenBudgetLetsALargeDiffFinish(t *testing.T) {
	t.Parallel()
	var b ScopedTokenBudget
	start := time.Now()
	now := start
	for range 3000 {
		if e := b.Take(now); e != nil {
			if now = now.Add(e.RetryAfter); b.Take(now) != nil {
				t.Fatal("refused again after Retry-After")
			}
		}
	}
	if took := now.Sub(start); took != 25*time.Second {
		t.Errorf("3,000 requests waited for %s, want 25s", took)
	}
}
