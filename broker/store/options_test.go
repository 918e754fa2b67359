package store

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
)

func TestTenantsTakeTurnsAtWideScans(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, busy, quiet := &Store{options: defaultOptions()}, uuid.New(), uuid.New()
		waiters := append(slices.Repeat([]uuid.UUID{busy}, maxWideScans+5), quiet)
		entered := make(chan uuid.UUID, len(waiters))
		for _, tenant := range waiters {
			go func() {
				if s.enterWide(t.Context(), tenant) == nil {
					entered <- tenant
				}
			}()
			synctest.Wait()
		}
		var order []uuid.UUID
		for range waiters {
			order = append(order, <-entered)
			s.leaveWide()
			synctest.Wait()
		}
		if at := slices.Index(order, quiet); at > maxWideScans+1 {
			t.Errorf("the quiet tenant's scan was number %d", at+1)
		}
	})
}
