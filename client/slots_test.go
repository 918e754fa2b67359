package client

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitingForASlot(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		response, deadline time.Duration
		storedRounds       int // of 30
		took               time.Duration
	}{
		"lasts while the server responds": {response: 10 * time.Second, deadline: time.Hour, storedRounds: 30, took: 5 * time.Minute},
		"ends after ten minutes":          {response: 29 * time.Second, deadline: time.Hour, storedRounds: 21, took: 609 * time.Second},
		"ends with the context":           {response: 10 * time.Second, deadline: 25 * time.Second, storedRounds: 2, took: 25 * time.Second},
		"ends if the server hangs":        {response: time.Hour, deadline: time.Hour, took: 121 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, s := start(t, func(_ int, r request) answer {
					a := queued(r)
					a.after = tt.response
					return a
				})
				ctx, cancel := context.WithTimeout(t.Context(), tt.deadline)
				defer cancel()
				errs := pushAtOnce(ctx, c, 30*maxGeneralRequests, Item{Queue: "q"})
				if stored := len(slices.DeleteFunc(errs, func(err error) bool { return err != nil })); stored != tt.storedRounds*maxGeneralRequests {
					t.Errorf("stored %d messages", stored)
				}
				between(t, "returned", time.Since(s.begin), 0, tt.took)
			})
		})
	}
}
