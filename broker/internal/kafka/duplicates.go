package kafka

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const (
	// maxDuplicateAge is the age beyond which a match may come from a sequence number that has wrapped around.
	maxDuplicateAge = time.Hour
	// maxRepushes limits how often withheld records are pushed again. One is enough unless requests of a producer race.
	maxRepushes = 3
)

var (
	reusedSequence = failure(kerr.OutOfOrderSequenceNumber, "the producer has used a sequence number of this batch for a different record")
	unverified     = failure(kerr.RequestTimedOut, "cannot read the stored records that this batch repeats; retry")
)

// completeRetries checks that the duplicates in pushed batches repeat the stored records, and only then stores the rest of
// those batches. A matching sequence number alone proves nothing: after an error, kafkajs gives it to its next record.
func (api *API) completeRetries(x *httpapi.Exchange, appends []Append) {
	api.verifyDuplicates(x, appends)
	for range maxRepushes {
		if !api.pushWithheld(x, appends) {
			return
		}
	}
}

func withheld(r groupcommit.Result) bool { return r.Err == kafkawire.ErrWithheld }

// pushWithheld pushes the withheld records of verified batches again, and reports whether there were any.
func (api *API) pushWithheld(x *httpapi.Exchange, appends []Append) bool {
	var whole []*Append
	var rests []Append
	for i := range appends {
		a := &appends[i]
		rest := Append{Pair: a.Pair, Producer: a.Producer}
		for j, r := range a.Results {
			if withheld(r) {
				rest.Frames = append(rest.Frames, a.Frames[j])
			}
		}
		if rest.Frames != nil && a.failure.Code == 0 {
			whole, rests = append(whole, a), append(rests, rest)
		}
	}
	// After an error the records stay withheld, and the client's retry reports the cause.
	if rests == nil || api.Push(x, rests) != nil {
		return false
	}
	api.verifyDuplicates(x, rests)
	for i, a := range whole {
		rest := &rests[i]
		a.failure = rest.failure
		for j, r := range a.Results {
			if withheld(r) {
				a.Results[j], rest.Results = rest.Results[0], rest.Results[1:]
			}
		}
	}
	return true
}

// duplicateRange is records of a batch whose originals have consecutive offsets, and have not been compared with them yet.
type duplicateRange struct {
	batch  *Append
	offset int64 // of the first original
	frames []segment.Frame
}

func duplicateRanges(appends []Append, now time.Time) (ranges []duplicateRange) {
	for i := range appends {
		a := &appends[i]
		for j, r := range a.Results {
			switch {
			case !r.Duplicate || a.failure.Code != 0:
			case now.Sub(r.CreatedAt) > maxDuplicateAge:
				a.failure = failure(kerr.OutOfOrderSequenceNumber, "the sequence number was used more than an hour ago")
			case j > 0 && a.Results[j-1].Duplicate && a.Results[j-1].Offset+1 == r.Offset:
				last := &ranges[len(ranges)-1]
				last.frames = a.Frames[j-len(last.frames) : j+1]
			default:
				ranges = append(ranges, duplicateRange{a, r.Offset, a.Frames[j : j+1]})
			}
		}
	}
	return ranges
}

// verifyDuplicates sets the failure of each batch with a duplicate that differs from its original. It reads as a fetch does, in
// the tenant's turn and within the response budget.
func (api *API) verifyDuplicates(x *httpapi.Exchange, appends []Append) {
	for ranges := duplicateRanges(appends, x.Begin); len(ranges) > 0; {
		var read wire.FetchRequest
		for _, d := range ranges[:min(len(ranges), wire.MaxFetchEntries)] {
			entry := wire.FetchEntry{Queue: d.batch.Pair.Queue, Partition: d.batch.Pair.Partition, Offset: d.offset}
			for i := range d.frames {
				entry.MaxBytes += int64(len(d.frames[i].Payload))
			}
			read.Entries = append(read.Entries, entry)
		}
		if !api.compareRanges(x, &read, ranges) {
			for _, d := range ranges {
				d.batch.failure = unverified
			}
		}
		ranges = slices.DeleteFunc(ranges, func(d duplicateRange) bool { return len(d.frames) == 0 || d.batch.failure.Code != 0 })
	}
}

// compareRanges compares what one fetch returns, and reports whether that was anything.
func (api *API) compareRanges(x *httpapi.Exchange, read *wire.FetchRequest, ranges []duplicateRange) (progress bool) {
	defer x.EndTurn()
	defer x.ReleaseResponse()
	results, _, err := api.Fetch(x, read, maxFetchBytes)
	if err != nil {
		return false
	}
	x.Ctx.Response.Header.Del(wire.HeaderDelivered) // the gateway would bill the records
	for i := range results {
		d := &ranges[i]
		n := d.compare(&results[i])
		d.offset, d.frames, progress = d.offset+int64(n), d.frames[n:], progress || n > 0
	}
	return progress
}

// compare returns how many records of the range the result settles. Those that retention has removed count as equal.
func (d *duplicateRange) compare(stored *wire.FetchResult) int {
	if d.offset < stored.LogStart {
		return int(min(stored.LogStart-d.offset, int64(len(d.frames))))
	}
	n := min(len(stored.Records), len(d.frames))
	for i, original := range stored.Records[:n] {
		switch {
		case original.TransactionID != d.frames[i].TransactionID: // the topic or the database was replaced after the push
			d.batch.failure = unverified
		case !kafkawire.SameRecord(original.Payload, d.frames[i].Payload):
			d.batch.failure = reusedSequence
		}
	}
	return n
}
