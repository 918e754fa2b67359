package control

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
)

func TestTenantsTakeTurnsAtWriting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		api, quiet := &API{writer: newWriter()}, uuid.New()
		tenants := append(slices.Repeat([]uuid.UUID{uuid.New()}, 10), quiet)
		writing := make(chan uuid.UUID, 1)
		for _, tenant := range tenants {
			go func() {
				if (&call{ctx: t.Context(), api: api, tenant: tenant}).awaitWriteTurn() {
					writing <- tenant
				}
			}()
			synctest.Wait()
		}
		for i := range tenants {
			if <-writing == quiet && i > 2 {
				t.Errorf("the quiet tenant waited for %d writes", i)
			}
			api.writer.Leave()
		}
	})
}
