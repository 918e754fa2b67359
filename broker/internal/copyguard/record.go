package copyguard

import (
	"slices"
	"time"

	"github.com/queengate/queengate/internal/protocol/lineage"
)

const (
	// restartSilence is how long the owner's gateways must be silent before a database with its last heartbeat replaces it.
	restartSilence = 3 * time.Second
	// returnTime is how long the owner can then return with a newer heartbeat.
	returnTime = 45 * time.Second
	maxFormer  = 16
	maxRivals  = 64
)

// record says which control database owns the cell. Brokers share it through the cell's database. Its slices are immutable.
type record struct {
	Term  int64           `json:"term"` // rises with each change of owner
	Owner lineage.Lineage `json:"owner"`
	// Inherited is the last heartbeat from before the owner. The owner's lineage hides it if a gateway has followed.
	Inherited lineage.Incarnation `json:"inherited,omitzero"`
	// Former has the owner's earlier incarnations, which gateways present until they reconnect.
	Former []string `json:"former,omitempty"`
	// Rivals were refused, each with its heartbeat at that time. Newest first.
	Rivals []lineage.Incarnation `json:"rivals,omitempty"`
	// A database with the heartbeat Displaced gets the cell back until ReturnBy.
	Displaced lineage.Incarnation `json:"displaced,omitzero"`
	ReturnBy  time.Time           `json:"return_by,omitzero"`
	Move      move                `json:"move,omitzero"`
}

// admit reports whether the cell serves l, and makes it the owner if it has become that. local is the incarnation of the cell's
// own database, and silence how long l has been waiting without a sign of the owner's gateways.
func (r *record) admit(l lineage.Lineage, local string, silence time.Duration, now time.Time) bool {
	owner := r.Owner.ID()
	followed := func(id string) bool { return l.Heartbeat(id) == lineage.Followed }
	switch {
	case l.ID() == owner:
		r.Owner = r.Owner.Merge(l)
	case r.isSource(l, now):
		return r.admitSource(l, now)
	case now.Before(r.ReturnBy) && l.Heartbeat(r.Displaced.ID) >= r.Displaced.Heartbeat:
		r.ReturnBy = time.Time{}
		r.replaceOwner(l, nil)
	case slices.Contains(r.Former, l.ID()):
		return true
	case owner == "", followed(owner), slices.ContainsFunc(r.Former, followed):
		r.replaceOwner(l, r.Former)
	case l.ID() == local:
		r.takeOver(l, true, now)
	case r.isRival(l):
		return false
	case silence >= restartSilence && r.complete(l):
		r.takeOver(l, false, now)
	default:
		return false
	}
	for _, in := range l {
		if followed(in.ID) {
			r.Former = withID(r.Former, in.ID)
		}
	}
	return true
}

// takeOver gives the cell to a database to which no gateway has followed the owner. Unless that is certain to be right, the
// owner can return with a heartbeat that l lacks.
func (r *record) takeOver(l lineage.Lineage, certain bool, now time.Time) {
	old := r.Owner[0]
	r.Displaced, r.ReturnBy = lineage.Incarnation{ID: old.ID, Heartbeat: max(old.Heartbeat, l.Heartbeat(old.ID)+1)}, time.Time{}
	if !certain && r.complete(l) {
		r.ReturnBy = now.Add(returnTime)
	}
	if r.complete(l) {
		r.replaceOwner(l, withID(r.Former, old.ID))
	} else {
		r.Move = move{}
		r.replaceOwner(l, nil)
	}
}

func (r *record) replaceOwner(l lineage.Lineage, former []string) {
	r.Inherited = r.lastHeartbeat()
	r.Term, r.Owner, r.Former = r.Term+1, l, former
	r.Rivals = slices.DeleteFunc(slices.Clone(r.Rivals), func(in lineage.Incarnation) bool { return in.ID == l.ID() })
}

// isRival reports whether l is a refused database, which may have been restarted or copied since. The owner can descend from a
// rival too, so the newest incarnation that is known decides.
func (r *record) isRival(l lineage.Lineage) bool {
	for i, in := range l {
		refused := lineage.Lineage(r.Rivals)
		if refused.Has(in.ID) && (i == 0 || in.Heartbeat >= refused.Heartbeat(in.ID)) {
			return true
		}
		if r.Owner.Has(in.ID) {
			return false
		}
	}
	return false
}

// addRival reports whether the incarnation is new to the list. It drops the oldest beyond maxRivals.
func (r *record) addRival(in lineage.Incarnation) bool {
	if in.ID == r.Owner.ID() || lineage.Lineage(r.Rivals).Has(in.ID) {
		return false
	}
	r.Rivals = append([]lineage.Incarnation{in}, r.Rivals[:min(len(r.Rivals), maxRivals-1)]...)
	return true
}

// withID returns ids with id, and drops the oldest beyond maxFormer.
func withID(ids []string, id string) []string {
	if slices.Contains(ids, id) {
		return ids
	}
	return append([]string{id}, ids[:min(len(ids), maxFormer-1)]...)
}

// complete reports whether l has the owner's last heartbeat, as after a restart or a failover without loss.
func (r *record) complete(l lineage.Lineage) bool {
	last := r.lastHeartbeat()
	return l.Heartbeat(last.ID) >= last.Heartbeat
}

// lastHeartbeat returns the newest heartbeat of the owner that the cell has seen, or zero.
func (r *record) lastHeartbeat() lineage.Incarnation {
	last := slices.IndexFunc(r.Owner, func(in lineage.Incarnation) bool { return in.Heartbeat > 0 })
	switch {
	case last < 0:
		return lineage.Incarnation{}
	case r.Owner[last].Heartbeat == lineage.Followed && r.Inherited.ID != "":
		return r.Inherited
	}
	return r.Owner[last]
}

// ahead reports whether the owner descends from one of l's incarnations, and has at least as much of it.
func (r *record) ahead(l lineage.Lineage) bool {
	shared := slices.IndexFunc(l, func(in lineage.Incarnation) bool { return r.Owner.Has(in.ID) })
	return shared >= 0 && r.Owner.Heartbeat(l[shared].ID) >= l[shared].Heartbeat
}

// merge adds what other brokers have stored.
func (r *record) merge(stored record) {
	switch {
	case stored.Owner.ID() == r.Owner.ID():
		r.Term, r.Owner = max(r.Term, stored.Term), r.Owner.Merge(stored.Owner)
		r.Move.merge(stored.Move)
		if stored.Inherited.Heartbeat > r.Inherited.Heartbeat {
			r.Inherited = stored.Inherited
		}
		for _, in := range slices.Backward(stored.Rivals) {
			r.addRival(in)
		}
	case stored.Term >= r.Term:
		*r = stored
	}
}
