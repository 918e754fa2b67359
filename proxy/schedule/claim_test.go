package schedule

import (
	"fmt"
	"slices"
	"testing"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

func TestGatewaysDoNotRepeatEachOthersClaims(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const ticks, gateways = 100, 10
	for i := range ticks {
		w.addCluster(fmt.Sprint("c", i, "x"), fmt.Sprint("cell", i%2), 1)
	}
	w.setClock("00:01:00")
	w.exec(`CREATE SEQUENCE updates;
		CREATE FUNCTION count_update() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM nextval(''updates''); RETURN NULL; END';
		CREATE TRIGGER count AFTER UPDATE ON queengate.schedules EXECUTE FUNCTION count_update()`)
	var backlogs []*backlog
	for range gateways { // the worst case: every gateway finds every tick due
		backlogs = append(backlogs, w.polled())
	}
	for len(backlogs) > 0 {
		backlogs = slices.DeleteFunc(backlogs, func(l *backlog) bool { return !w.pushClaimed(l) })
	}
	var claims int
	if err := w.pool.QueryRow(t.Context(), "SELECT last_value - $1 FROM updates", ticks).Scan(&claims); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d claims", claims)
	slices.Sort(w.pushed)
	if len(w.pushed) != ticks || len(slices.Compact(w.pushed)) != ticks || claims > ticks/batchesPerCell+gateways {
		t.Errorf("%d claims and %d pushes for %d ticks", claims, len(w.pushed), ticks)
	}
}

func TestACellThatIsDownIsSkippedWithoutLosingATick(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := w.addCluster("a", "local", 1)
	fail := func(*plans.Cluster) *wire.Error { return &wire.Error{Code: wire.BrokerUnavailable} }
	w.downCell, w.respond = "local", fail
	w.step(c, "00:01:00", "00:01", "retrying") // so that the tenant sees the failure
	w.step(c, "00:01:10", "", "retrying")
	w.downCell, w.respond = "another", nil
	w.step(c, "00:01:11", "00:01", "pushed")

	w.downCell, w.respond = "local", fail
	w.step(c, "00:02:00", "00:02", "retrying")
	w.respond = nil // the cell is back, but the probes have not noticed
	w.step(c, "00:02:56", "", "retrying")
	w.step(c, "00:02:58", "00:02", "pushed")
	w.wantStored("dropped_ticks", "0")
}
