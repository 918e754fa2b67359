package check

// stateRead is a final read of a partition's stream state.
type stateRead struct {
	request
	sum int64
}

// checkStream checks S9 if l is a source partition of W9. A cycle is a transaction whose nth push is the sink record of
// its nth ack.
func (j *judge) checkStream(l *lane) {
	if l.queue == nil || l.queue.Workload != "W9" || len(l.queue.Groups) == 0 || l.end() == 0 {
		return
	}
	cycles := map[int64][]int64{} // by input offset: the operations whose sink record is stored
	var sum int64
	for _, t := range j.txns {
		for i, a := range t.acks[:min(len(t.acks), len(t.pushes))] {
			switch sink := t.pushes[i]; {
			case a.cursor.lane != l:
			case !sink.lane.whole:
				j.unknown(S9, "%s was not read to the end", sink.lane.key)
				return
			case sink.at >= 0:
				cycles[a.offset] = append(cycles[a.offset], t.op)
				sum += a.offset + 1
			}
		}
	}
	var reads []request
	for _, r := range j.states[l] {
		reads = append(reads, r.request)
		if r.sum != sum {
			j.bad(S9, []int64{r.op}, "the state of %s is %d, but its sink records add up to %d", l.key, r.sum, sum)
		}
	}
	j.requireFinalReads(S9, "the state of "+l.key.String(), reads)
	if len(reads) == 0 {
		return // the run may have ended before the source was drained
	}
	for offset := range l.end() {
		j.rules[S9].checked++
		if ops := cycles[offset]; len(ops) != 1 {
			j.bad(S9, ops, "offset %d of %s has %d sink records", offset, l.key, len(ops))
		}
	}
}
