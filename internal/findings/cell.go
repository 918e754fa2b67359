package findings

import (
	"strings"

	"github.com/queengate/queengate/wire"
)

func ofCell(name, text, ended string) Finding {
	return Finding{ID: ID(Maintenance, name), Kind: Maintenance, Severity: Critical, Text: text, Ended: ended, Page: "queues"}
}

// OfDatabase returns the finding for the problem of a cell's database, which may be "".
func OfDatabase(problem string) []Finding {
	if problem == "" {
		return nil
	}
	return []Finding{ofCell("database", strings.ToUpper(problem[:1])+problem[1:], "The database works again")}
}

// OfSwitches returns the operations that an operator has paused on a cell.
func OfSwitches(m wire.CellMaintenance) (all []Finding) {
	for _, s := range []struct {
		on           *bool
		noun, effect string
	}{
		{m.Push, "Writes", "pushes are spooled or refused"},
		{m.Pop, "Deliveries", "consumers receive no messages"},
		{m.KV, "Key-value operations", "they are refused, also in transactions"},
		{m.TimersSchedule, "Timer scheduling", "new timers are refused"},
		{m.TimersFire, "Timer firing", "due timers wait"},
		{m.Streams, "Streams", "stream queries make no progress"},
		{m.Ephemeral, "Ephemeral queues", "their pushes and pops are refused"},
	} {
		if s.on != nil && *s.on {
			all = append(all, ofCell(s.noun, s.noun+" paused by an operator: "+s.effect, s.noun+" resumed"))
		}
	}
	return all
}

// PausesDeliveries reports whether a finding of OfSwitches keeps all workers of the cell from working.
func PausesDeliveries(f Finding) bool { return f.ID == ID(Maintenance, "Deliveries") }
