package copyguard

import (
	"slices"
	"time"

	"github.com/queengate/queengate/internal/protocol/lineage"
)

// moveStall is how long the owner's heartbeat must have stood still before the cell follows a move. A gateway that can still
// write announces a new one within three seconds.
const moveStall = 5 * time.Second

// sourceReturn is how long the cell serves the source of a move after it last heard its gateways.
const sourceReturn = time.Hour

// move describes the source of a moved control database. The cell serves its gateways too, so that they can be restarted one at a
// time, but only until it is written to again.
type move struct {
	Sources   []string  `json:"sources"`             // its incarnations, at most maxFormer
	Heartbeat int64     `json:"heartbeat"`           // its last
	Until     time.Time `json:"until"`               // sourceReturn after its gateways were last heard
	Confirmed bool      `json:"confirmed,omitempty"` // by the operator or the cell's own move, so the source cannot return
	Lossless  string    `json:"lossless,omitempty"`  // the target's incarnation, if it is known to have lost nothing
}

// progress is what one broker has seen of the owner's heartbeat.
type progress struct {
	last     lineage.Incarnation
	since    time.Time
	readOnly bool // a gateway has reported that since then; a heartbeat that merely stops may be an outage
}

func (p *progress) observe(owner lineage.Lineage, now time.Time) {
	if len(owner) > 0 && owner[0] != p.last {
		*p = progress{last: owner[0], since: now}
	}
}

// moveTo makes l the owner. The source of an unfinished move stays one.
func (r *record) moveTo(l lineage.Lineage, lossless bool, now time.Time) {
	m := move{Sources: []string{r.Owner.ID()}, Until: now.Add(sourceReturn)}
	if now.Before(r.Move.Until) {
		m.Sources, m.Heartbeat = append(m.Sources, r.Move.Sources...), r.Move.Heartbeat
	}
	m.Sources = append(m.Sources, r.Former...)
	m.Sources = slices.DeleteFunc(m.Sources, func(id string) bool { return id == l.ID() }) // a move can be undone
	m.Sources = m.Sources[:min(len(m.Sources), maxFormer)]
	for _, in := range slices.Concat(r.Owner, l) { // l may have a heartbeat that was never announced
		if in.Heartbeat != lineage.Followed && slices.Contains(m.Sources, in.ID) {
			m.Heartbeat = max(m.Heartbeat, in.Heartbeat)
		}
	}
	if lossless {
		m.Lossless = l.ID()
	}
	r.Move, r.ReturnBy = m, time.Time{}
	r.replaceOwner(l, nil)
}

// isSource reports whether l is the source of the move, which may have restarted since.
func (r *record) isSource(l lineage.Lineage, now time.Time) bool {
	return now.Before(r.Move.Until) && slices.ContainsFunc(r.Move.Sources, func(id string) bool {
		return id == l.ID() || l.Heartbeat(id) == lineage.Followed && !slices.ContainsFunc(l, r.isTarget)
	})
}

// isTarget reports whether the owner has had this incarnation since the move.
func (r *record) isTarget(in lineage.Incarnation) bool {
	return in.ID == r.Owner.ID() || slices.Contains(r.Former, in.ID) && !slices.Contains(r.Move.Sources, in.ID)
}

// admitSource is admit for the source. A new heartbeat ends the move, because only one database may be writable.
func (r *record) admitSource(l lineage.Lineage, now time.Time) bool {
	m := r.Move
	if l[0].Heartbeat <= m.Heartbeat {
		r.Move.Sources, r.Move.Until = withID(m.Sources, l.ID()), now.Add(sourceReturn)
		return true
	}
	r.Move = move{}
	if m.Confirmed {
		r.Former = slices.DeleteFunc(slices.Clone(r.Former), func(id string) bool { return slices.Contains(m.Sources, id) })
		return false
	}
	r.replaceOwner(l, nil)
	return true
}

// merge adds what another broker knows of the same move.
func (m *move) merge(stored move) {
	m.Confirmed = m.Confirmed || stored.Confirmed
	if stored.Until.After(m.Until) {
		m.Until = stored.Until
	}
}
