package wire

// Flow is the kind of operation that a route performs. Cluster states and plan features restrict kinds: writes are
// blocked first, while reading, consuming and deleting stay available longer.
type Flow uint8

const (
	FlowNone   Flow = iota // not for clients
	FlowPush               // stores messages: pushes, replays
	FlowMixed              // its body says whether it does: a transaction may only acknowledge, a redrive may be a dry run
	FlowWrite              // adds or changes what is no message: queues with their options, trace events
	FlowOut                // takes messages out, or says how far that has come: pops, acks, extensions, fetches, cursors
	FlowRead               // looks
	FlowRemove             // deletes, clears, ends
)

var flowNames = [...]string{"none", "push", "mixed", "write", "out", "read", "remove"}

// String returns the word that the documentation has for the direction.
func (f Flow) String() string { return flowNames[f] }

// Flows are the directions of the routes that clients have.
var Flows = []Flow{FlowPush, FlowMixed, FlowWrite, FlowOut, FlowRead, FlowRemove}

// In reports whether something of the tenant's may be more afterwards than before.
func (f Flow) In() bool { return f == FlowPush || f == FlowMixed || f == FlowWrite }

// Flow returns the route's direction; FlowNone for a route that is not for clients.
func (r *Route) Flow() Flow { return specs[r.Op].flow }

// Feature names what a plan includes or not, as it stands in the plan; "" is what every plan includes.
type Feature string

// FeatureTraces is the recording of trace events.
const FeatureTraces Feature = "traces"

// Feature returns the feature that the route belongs to.
func (r *Route) Feature() Feature { return specs[r.Op].feature }

// RequiredFeature returns the feature without which the route is refused: only what puts something in is. What a withdrawn feature
// has left can be read, taken out and deleted.
func (r *Route) RequiredFeature() Feature {
	if !r.Flow().In() {
		return ""
	}
	return r.Feature()
}
