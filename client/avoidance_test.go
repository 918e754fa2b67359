package client

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAFailedURLReturnsWhileCallsContinue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		c, s := two(t, func(_ int, r request) answer {
			if r.host == "a" && time.Since(begin) < time.Second {
				return answer{err: errBroken}
			}
			return queued(r)
		})
		for range 60 {
			if err := push(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		hosts := ""
		for _, r := range s.seen() {
			hosts += r.host
		}
		if want := "a" + strings.Repeat("b", 50) + strings.Repeat("a", 10); hosts != want {
			t.Errorf("requests went to %s, want %s", hosts, want)
		}
	})
}
