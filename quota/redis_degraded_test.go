package quota

import (
	"context"
	"log/slog"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/redistest"
	"github.com/queengate/queengate/migrations"
	"github.com/queengate/queengate/quota/meter"
)

// saidAlone tells who has said that it is alone.
type markedDegraded struct {
	DegradedGateways
	said chan string
}

func (s markedDegraded) MarkDegraded(ctx context.Context, gateway string) error {
	err := s.DegradedGateways.MarkDegraded(ctx, gateway)
	select {
	case s.said <- gateway:
	default: // who waited has heard it
	}
	return err
}

// A gateway that runs says by itself that it is alone, once Redis does not answer.
func TestDegradedGatewayRegistersItself(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	db := pgtest.New(t, migrations.Gateway)
	link := redistest.NewLink(t, redistest.Options(t))
	said := make(chan string, 1)
	g := NewLimiter(slog.New(slog.DiscardHandler), WithFleet(FleetOptions{
		Redis: link.Options(), Prefix: "test:" + uuid.NewString(), DegradedGateways: markedDegraded{meter.NewStore(db), said},
	}))
	ctx, stop := context.WithCancel(t.Context())
	var runs sync.WaitGroup
	runs.Go(func() { _ = g.Run(ctx) }) // it cannot take leave
	defer runs.Wait()
	defer stop()
	link.Cut()
	name := <-said
	var noted string
	if err := db.QueryRow(t.Context(), `SELECT gateway FROM queengate.gateways_alone`).Scan(&noted); err != nil {
		t.Fatal(err)
	}
	if noted != name || name != g.fleet().name {
		t.Fatalf("%s said that it is alone, %s is noted, want %s", name, noted, g.fleet().name)
	}
}
