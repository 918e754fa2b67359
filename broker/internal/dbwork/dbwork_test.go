package dbwork

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/fair"
)

func TestNestedConnectionsShareOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("no turn")
		c := &Connections{
			Scheduler: fair.NewScheduler(fair.Limits{Total: 1, Alone: 1, Waiting: 8}, new(fair.Weights[uuid.UUID]).Of),
			Refusal:   func() error { return refused },
		}
		base, tenant := c.Attach(t.Context()), uuid.New()
		ctx := ForTenant(Shared(base), tenant)
		outer, err1 := Begin(ctx, "outer")
		inner, err2 := Begin(ctx, "inner")
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		inner.End()
		inner.End()
		if _, err := Begin(ForTenant(base, tenant), "other"); err != refused {
			t.Errorf("another call, while the turn is held: %v", err)
		}
		if _, err := Begin(Shared(base), "shared"); err != nil {
			t.Errorf("shared work, while the turn is held: %v", err)
		}
		if outer.End(); c.Stats().Free != 1 {
			t.Error("the turn was not given back")
		}
		if _, err := Begin(base, "unmarked"); err != ErrUnmarked {
			t.Errorf("an unmarked context: %v", err)
		}
	})
}
