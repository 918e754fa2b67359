package store

import (
	"cmp"
	"slices"

	"github.com/queengate/queengate/wire"
)

// ackState is the next step of an ackJob. "The states of an ack" in docs/design/delivery.md has an example.
type ackState uint8

const (
	ackFastCompletion ackState = iota // try queen.ack_completed
	ackByOffset                       // call queen.ack_bundle with the offsets that the broker remembers
	ackResolveIDs                     // call queen.ack_bundle with the hashes of the transaction ids
	ackUnordered                      // call queen.ack_spans, with offsets or hashes
	ackWideSearch                     // call either routine for this job alone, without a limit on the hashes searched
	ackLoadDeadLetter                 // read the messages that become dead letters, then call again
	ackPostponed                      // the same, once the dead letters of other jobs have been stored
	ackDone                           // decided or refused
)

// ackNeeds is what the call that decides a job must provide. Needs combine and are never withdrawn, so they outlast a state: a job
// that has loaded its dead letter repeats its wide search.
type ackNeeds struct {
	hashes bool // the offsets are unknown or were not enough
	spans  bool // the queue is unordered
	wide   bool // the search exceeds ackWidth, or includes messages whose hashes have been purged
}

// state returns the state whose call meets the needs.
func (n ackNeeds) state() ackState {
	switch {
	case n.wide:
		return ackWideSearch
	case n.spans:
		return ackUnordered
	case n.hashes:
		return ackResolveIDs
	default:
		return ackByOffset
	}
}

// firstState returns the state in which a job starts. Only an explicit dead letter is loaded in advance, because a failed message
// usually has retries left.
func (j *ackJob) firstState() ackState {
	switch {
	case j.completesKnownOffsets() && !j.needs.spans:
		return ackFastCompletion
	case !j.needs.hashes && j.summary.signalStatus == wire.AckDLQ:
		return ackLoadDeadLetter
	default:
		return j.needs.state()
	}
}

// Outcomes of the ack routines, as described in routines/00_constants.sql.
const (
	outcomeDecided = iota
	outcomeNotOwned
	outcomeNoCursor
	outcomeStaleLease
	outcomeResolveIDs
	outcomeWideSearch
	outcomeLoadDeadLetter
	outcomeUnordered
	outcomeDecidedSpans
	outcomeNeedsLease
)

// offsetAmbiguous stands for the offset of an id that occurs in several leases.
const offsetAmbiguous = -2

// advance moves a job to its next state, given the row that an ack routine returned for it.
func (b *ackBundle) advance(j *ackJob, r [][]byte) {
	j.rounds++
	b.recordActs(j, r)
	if r[ackColPartition] != nil {
		b.recordPartition(j, r)
	}
	switch asInt4(r[ackColOutcome]) {
	case outcomeResolveIDs:
		j.needs.hashes = true
		j.state = j.needs.state()
	case outcomeUnordered:
		j.needs.spans = true
		j.state = j.needs.state()
	case outcomeWideSearch:
		j.needs.wide = true
		j.state = j.needs.state()
	case outcomeLoadDeadLetter:
		j.state = ackLoadDeadLetter
	case outcomeDecided:
		b.recordDecision(j, r)
		j.state = ackDone
	case outcomeDecidedSpans:
		b.recordSpansDecision(j, r)
		j.state = ackDone
	case outcomeNotOwned:
		b.fail(j, AckNotOwned)
	case outcomeNoCursor:
		b.fail(j, AckNoConsumer)
	case outcomeStaleLease:
		b.fail(j, AckStaleLease)
	case outcomeNeedsLease:
		switch {
		case slices.Contains(j.resolved, offsetAmbiguous):
			b.fail(j, AckAmbiguous)
		case r[ackColSignal] == nil:
			b.fail(j, "a reported failure matches no leased message: give each ack its leaseId")
		default:
			b.fail(j, AckNeedsLease)
		}
	}
}

// fail ends a job with an error text for each of its items.
func (b *ackBundle) fail(j *ackJob, text string) {
	j.state = ackDone
	for _, g := range j.members {
		b.failGroup(g, text)
	}
}

func (b *ackBundle) inState(states ...ackState) (jobs []*ackJob) {
	for i := range b.jobs {
		if j := &b.jobs[i]; slices.Contains(states, j.state) {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// fastRound returns the jobs in ackFastCompletion that no other job precedes on their cursor. Every job in that state moves to
// ackByOffset, because queen.ack_completed returns no row for a job that it cannot decide.
func (b *ackBundle) fastRound() []*ackJob {
	clear(b.used)
	round := make([]*ackJob, 0, len(b.jobs))
	for i := range b.jobs {
		j := &b.jobs[i]
		first := !j.needs.spans && b.reserveCursor(j)
		if j.state != ackFastCompletion {
			continue
		}
		j.state = ackByOffset
		if first {
			round = append(round, j)
		}
	}
	return round
}

// nextRound returns the jobs that share the next statement, or none when all are done. Jobs of ordered queues go first, one per
// cursor, then all jobs of unordered queues, then one wide search at a time. It fails the jobs that have used up ackRounds.
func (b *ackBundle) nextRound() []*ackJob {
	clear(b.used)
	var ordered, unordered []*ackJob
	var wide *ackJob
	for i := range b.jobs {
		switch j := &b.jobs[i]; {
		case j.state == ackDone:
		case j.state == ackPostponed:
			b.reserveCursor(j)
		case j.rounds == ackRounds:
			b.fail(j, AckUndecided)
		case j.needs.state() == ackUnordered:
			unordered = append(unordered, j)
		case !b.reserveCursor(j): // waits for an earlier job
		case j.state == ackWideSearch:
			wide = cmp.Or(wide, j)
		default:
			ordered = append(ordered, j)
		}
	}
	switch {
	case len(ordered) > 0:
		return ordered
	case len(unordered) > 0:
		return unordered
	case wide != nil:
		return []*ackJob{wide}
	default:
		return nil
	}
}

// reserveCursor reports whether j is the first job of the round on its cursor.
func (b *ackBundle) reserveCursor(j *ackJob) bool {
	g := b.group(j)
	key := ackKey{g.Partition, g.Group}
	_, taken := b.used[key]
	b.used[key] = struct{}{}
	return !taken
}
