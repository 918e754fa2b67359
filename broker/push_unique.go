package broker

import (
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/internal/jobid"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// Pushes with dedupUntil: docs/design/deduplication.md.

var errMixedRules = wire.Errorf(wire.InvalidRequest, "items with the same transactionId and partition must have the same dedupUntil; split the request")

// storeUnique stores a push in which some item has dedupUntil, as a transaction of its own. It never spools, because only the
// database knows the state of a job.
func (p *pushBatch) storeUnique(x *httpapi.Exchange) ([]wire.PushResult, error) {
	if _, err := wire.ParseSpooling(x.Ctx.URI().QueryString()); err != nil {
		return nil, err
	}
	if p.mixedRules {
		return nil, errMixedRules
	}
	if err := p.checkDirect(x, false); err != nil {
		return nil, err
	}
	if err := p.admit(); err != nil {
		return nil, err
	}
	t := &transactionCall{b: p.b, x: x, caller: p.caller, req: new(wire.Transaction), batch: p}
	t.in = store.Transaction{Tenant: p.caller.Tenant, Rules: &jobid.Rules{SkipAll: true}}
	if err := t.runAlone(); err != nil {
		return nil, err
	}
	t.warnOfIDs()
	verdicts := t.pushVerdicts()
	for i, at := range p.items {
		g := at.group
		r := wire.PushResult{Index: i, TransactionID: g.frames[at.frame].TransactionID, Queue: g.pair.Queue, Status: wire.Queued, DedupUntil: g.until[at.frame]}
		var duplicate bool
		if r.Offset, r.MessageID, duplicate = at.locate(verdicts[g]); duplicate {
			r.Status = wire.Duplicate
		}
		p.response = append(p.response, r)
	}
	return p.response, nil
}

// locate returns the message that a committed transaction has stored for the item or, for a duplicate, the one that holds its id.
func (at itemIndex) locate(v *store.PushVerdict) (offset int64, id uuid.UUID, duplicate bool) {
	before, skipped := slices.BinarySearchFunc(v.Dups, at.frame, func(d store.Dup, frame int) int { return d.Frame - frame })
	offset, created := v.Base+int64(at.frame-before), v.CreatedAt
	if skipped {
		d := &v.Dups[before]
		if offset, created = d.Offset, d.CreatedAt; offset < 0 {
			return offset, d.DelayedID, true
		}
	}
	return offset, segment.MessageID(created, offset, at.group.partition.ID), skipped || at.follower
}

// storedHashes returns a segment's hashes without those of its skipped duplicates.
func storedHashes(hashes []byte, skipped []store.Dup) (stored []byte) {
	if len(skipped) == 0 {
		return hashes
	}
	from := 0
	for _, d := range skipped {
		stored, from = append(stored, hashes[from:16*d.Frame]...), 16*(d.Frame+1)
	}
	return append(stored, hashes[from:]...)
}

// checkWindows refuses dedupUntil on a queue that remembers no ids. The partitions must be resolved.
func (p *pushBatch) checkWindows() error {
	for _, g := range p.groups {
		if g.until != nil && g.partition.DedupWindow == 0 {
			return jobid.ErrNoWindow(g.pair.Queue)
		}
	}
	return nil
}

// batches returns the content of the segments that commitWith has encoded.
func (p *pushBatch) batches() (all []jobid.Batch) {
	for _, g := range p.groups {
		all = append(all, jobid.Batch{Queue: g.pair.Queue, Partition: g.pair.Partition, Frames: g.encoded, Until: g.until})
	}
	return all
}

// warnOfIDs adds the warnings of package jobid after a commit, except those that package timers adds.
func (t *transactionCall) warnOfIDs() {
	if t.in.Rules != nil {
		t.x.Parser.Warn(jobid.WarnLagging(t.in.Rules.LaggingGroup)...)
	}
	for i := range t.batch.groups {
		if slices.ContainsFunc(t.verdict.Pushes[i].Dups, func(d store.Dup) bool { return d.Cancelled }) {
			t.x.Parser.Warn(jobid.WarnCancelled)
		}
	}
}

// markSuccessors gives dedupUntil finished to each delayed push that has no rule for its id, if the transaction acknowledges a job with
// that id in its partition. It would otherwise be skipped as that job's duplicate. It reports whether it has changed any.
func (t *transactionCall) markSuccessors() (changed bool) {
	for _, w := range t.in.Timers.Writes {
		if !w.Op.Push || w.Op.Replace || w.Op.DedupUntil != "" || w.Partition.DedupWindow == 0 {
			continue
		}
		if slices.ContainsFunc(t.req.Acks, func(a wire.TransactionAck) bool {
			return a.TransactionID == string(w.Op.TransactionID) && strings.EqualFold(a.PartitionID, w.Partition.UID.String())
		}) {
			w.Op.DedupUntil = wire.DedupUntilFinished
			changed = true
		}
	}
	return changed
}
