package client

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestQuickJobsShareAnAckAndDoNotWaitForASlowOne(t *testing.T) {
	t.Parallel()
	const quick = 100 * time.Microsecond
	for want, durations := range map[string][]time.Duration{
		"3 at 200µs;":                 {0, quick, 2 * quick},
		"2 at 1ms;1 at 1m0s;":         {0, quick, time.Minute},
		"2 at 5ms;":                   {0, quick}, // the third never starts
		"1 at 1ms;1 at 2ms;1 at 3ms;": {0, 2 * time.Millisecond, 3 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, sent := time.Now(), make(chan string, 3)
			c := newCohort(&coalescer[*completion]{limit: 16, send: func(all []*completion) {
				sent <- fmt.Sprintf("%d at %s;", len(all), time.Since(began))
			}}, 3)
			for _, d := range durations {
				c.start()
				time.AfterFunc(d, func() { c.finish(new(completion)) })
			}
			time.Sleep(time.Hour)
			got := ""
			for len(sent) > 0 {
				got += <-sent
			}
			if got != want {
				t.Errorf("acks: %s want %s", got, want)
			}
		})
	}
}
