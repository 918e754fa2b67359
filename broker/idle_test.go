package broker

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestTheFeedVouchesForTheDatabase holds readiness to the age of the last answer, whoever got it.
func TestTheFeedVouchesForTheDatabase(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		asked, away := 0, errors.New("away")
		p := &pinger{ping: func(context.Context) error { asked++; return away }}
		p.heard.Store(time.Now().UnixNano())
		if err := p.check(readyShared); err != nil || asked != 0 {
			t.Errorf("just after the feed: %v, asked %d times", err, asked)
		}
		time.Sleep(readyShared)
		for range 3 {
			if err := p.check(readyShared); !errors.Is(err, away) || asked != 1 {
				t.Errorf("long after the feed: %v, asked %d times", err, asked)
			}
		}
		time.Sleep(pingShared)
		if err := p.check(pingShared); !errors.Is(err, away) || asked != 2 {
			t.Errorf("asked for a fresher answer: %v, asked %d times", err, asked)
		}
	})
}
