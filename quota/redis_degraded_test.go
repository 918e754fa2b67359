package quota

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/quota/meter"
)

// A running gateway reports by itself that Redis does not answer.
func TestDegradedGatewayRegistersItself(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	db := pgtest.New(t, migrations.Gateway)
	link := redistest.NewLink(t, redistest.Options(t))
	store := meter.NewStore(db)
	g := NewLimiter(slog.New(slog.DiscardHandler), WithPeers(store), WithFleet(FleetOptions{
		Redis: link.Options(), Prefix: "test:" + uuid.NewString(),
	}))
	ctx, stop := context.WithCancel(t.Context())
	var runs sync.WaitGroup
	runs.Go(func() { _ = g.Run(ctx) }) // it cannot take leave
	defer runs.Wait()
	defer stop()
	link.Cut()
	testkit.Eventually(t, time.Minute, "the gateway is listed as degraded", func() bool {
		others, err := store.Announce(t.Context(), "other", "1")
		return err == nil && len(others) == 1 && others[0].Name == g.name && others[0].Degraded
	})
}
