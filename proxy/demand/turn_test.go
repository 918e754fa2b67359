package demand

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/queengate/queengate/plans"
)

func TestAPreviewWaitsForOneTurnOfABusyTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := NewRecorder(nil)
		var started [2]atomic.Int32
		for _, tenant := range []byte{0, 0, 0, 0, 0, 1} {
			go func() {
				if r.awaitTurn(t.Context(), []Change{{Before: &plans.Cluster{TenantID: uuid.UUID{1, tenant}}}}) {
					started[tenant].Add(1)
				}
			}()
			synctest.Wait()
		}
		r.previewing.Leave()
		r.previewing.Leave()
		if synctest.Wait(); started[1].Load() != 1 {
			t.Errorf("the quiet tenant still waits after %d previews of the busy one", started[0].Load())
		}
	})
}
