package quota

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/wire"
)

// rule checks one limit. Rules take nothing; commit does, after all have passed.
type rule struct {
	// check returns the result and the fraction of the limit that would be left, which selects the limit for the headers.
	check func(d *decision) (checkResult, float64)

	// refuse builds the error for a request that is over. A rate also adds the request to its backlog.
	refuse func(d *decision) *wire.Error

	// report describes the limit as it is now, for headers.
	report func(d *decision) Report
}

// checkResult is the result of checking one limit.
type checkResult uint8

const (
	untouched checkResult = iota // the request does not use it
	fits
	over
)

// blocked builds the 403 for a limit of zero.
func blocked(name, unit, text string) *wire.Error {
	e := wire.Errorf(wire.QuotaExceeded, "%s; %s", text, remedy(name, 0))
	e.Limit = &wire.Limit{Name: name, Unit: unit}
	return e
}

// remedy returns a limit's advice as the last clause of an error message.
func remedy(name string, most int64) string {
	d, ok := plans.Define(name)
	if !ok || most <= 0 {
		return "ask for a higher limit"
	}
	return strings.ToLower(d.Advice[:1]) + strings.TrimSuffix(d.Advice[1:], ".")
}

// Queues and partitions. An unknown count refuses nothing: the broker counts exactly.

// countChange looks up the pairs once for both counts.
func (d *decision) countChange() *limit.CountChange {
	if !d.previewed {
		d.previewed = true
		d.names = limit.Preview(&d.acc.names, d.ask.Pairs, d.acc.active[limitPartitions], d.scratch)
		d.verdict.count(&d.names)
		d.acc.uncounted.subtract(&d.names, d.ask.Pairs)
	}
	return &d.names
}

func checkQueues(d *decision) (checkResult, float64) {
	if len(d.ask.Pairs) == 0 {
		return untouched, 0
	}
	s, most := d.countChange(), *d.acc.limits.MaxQueues
	if !d.acc.names.QueuesKnown && !d.verdict.asked(limitQueues) {
		return untouched, 0
	}
	used := int64(s.Queues + s.NewQueues)
	if s.NewQueues > 0 && used > most {
		return over, 0
	}
	return fits, left(most, used)
}

func refuseQueues(d *decision) *wire.Error {
	most, used := *d.acc.limits.MaxQueues, d.names.Queues
	return quotaExceeded(plans.LimitQueues, "queues", most, int64(used),
		"the plan allows %d queues and %d exist; the request needs %d more", most, used, d.names.NewQueues)
}

func reportQueues(d *decision) Report {
	return reportCount(*d.acc.limits.MaxQueues, int64(d.names.Queues))
}

func checkPartitions(d *decision) (checkResult, float64) {
	if len(d.ask.Pairs) == 0 {
		return untouched, 0
	}
	s, most := d.countChange(), *d.acc.limits.MaxPartitionsPerQueue
	if !d.acc.names.PartitionsKnown && !d.verdict.asked(limitPartitions) {
		return untouched, 0
	}
	if s.Grows && int64(s.GrowsTo) > most {
		return over, 0
	}
	if s.Partitions == 0 {
		return untouched, 0 // only Default, which is free
	}
	return fits, left(most, int64(s.Partitions))
}

func refusePartitions(d *decision) *wire.Error {
	most := *d.acc.limits.MaxPartitionsPerQueue
	return quotaExceeded(plans.LimitPartitions, "partitions", most, int64(d.names.GrowsTo),
		"the plan allows %d partitions per queue beside %s; the request would make %d", most, wire.DefaultPartition,
		d.names.GrowsTo)
}

func reportPartitions(d *decision) Report {
	return reportCount(*d.acc.limits.MaxPartitionsPerQueue, int64(d.names.Partitions))
}

// left is the fraction of most that is not used.
func left(most, used int64) float64 {
	if most <= 0 {
		return 0
	}
	return float64(most-used) / float64(most)
}

func reportCount(most, used int64) Report {
	return Report{Limit: float64(most), Remaining: float64(most - used)}
}

// quotaExceeded builds the 403 for a hard cap.
func quotaExceeded(name, unit string, most, used int64, text string, args ...any) *wire.Error {
	e := wire.Errorf(wire.QuotaExceeded, text, args...)
	e.Detail += "; " + remedy(name, most)
	e.Limit = &wire.Limit{Name: name, Limit: float64(most), Used: float64(used), Unit: unit}
	return e
}

// Sizes: body, payload, batch and retention. A cap of zero allows none and is 403, any other is 413.

func checkBodySize(d *decision) (checkResult, float64) {
	return checkSize(d.ask.BodyBytes, *d.acc.limits.MaxBodyBytes)
}

func refuseBodySize(d *decision) *wire.Error {
	return tooLarge(plans.LimitBody, "bytes", *d.acc.limits.MaxBodyBytes, d.ask.BodyBytes,
		fmt.Sprintf("the request body has %d bytes", d.ask.BodyBytes))
}

func reportBodySize(d *decision) Report {
	return reportCount(*d.acc.limits.MaxBodyBytes, d.ask.BodyBytes)
}

func checkPayload(d *decision) (checkResult, float64) {
	return checkSize(d.ask.LargestItem, *d.acc.limits.MaxPayloadBytes)
}

// checkSize compares a size with its cap. A size uses nothing up, so it is never the closest limit.
func checkSize(size, most int64) (checkResult, float64) {
	switch {
	case size > most:
		return over, 0
	case size <= 0:
		return untouched, 0
	}
	return fits, math.Inf(1)
}

func refusePayload(d *decision) *wire.Error {
	return tooLarge(plans.LimitPayload, "bytes", *d.acc.limits.MaxPayloadBytes, d.ask.LargestItem,
		fmt.Sprintf("the payload of item %d has %d bytes", d.ask.LargestIndex, d.ask.LargestItem))
}

func reportPayload(d *decision) Report {
	return reportCount(*d.acc.limits.MaxPayloadBytes, d.ask.LargestItem)
}

func checkBatch(d *decision) (checkResult, float64) {
	if d.ask.Overdraft {
		return untouched, 0
	}
	return checkSize(int64(d.ask.Messages), *d.acc.limits.MaxBatchItems)
}

func refuseBatch(d *decision) *wire.Error {
	return tooLarge(plans.LimitBatch, "items", *d.acc.limits.MaxBatchItems, int64(d.ask.Messages),
		fmt.Sprintf("the batch has %d items", d.ask.Messages))
}

func reportBatch(d *decision) Report {
	return reportCount(*d.acc.limits.MaxBatchItems, int64(d.ask.Messages))
}

func tooLarge(name, unit string, most, size int64, what string) *wire.Error {
	if most <= 0 {
		return blocked(name, unit, what+"; the plan allows none")
	}
	e := wire.Errorf(wire.PayloadTooLarge, "%s; the plan allows %d; %s", what, most, remedy(name, most))
	e.Limit = &wire.Limit{Name: name, Limit: float64(most), Used: float64(size), Unit: unit}
	return e
}

func checkRetention(d *decision) (checkResult, float64) {
	return checkSize(d.ask.Retention, *d.acc.limits.MaxRetentionSeconds)
}

func refuseRetention(d *decision) *wire.Error {
	most := *d.acc.limits.MaxRetentionSeconds
	return quotaExceeded(plans.LimitRetention, "seconds", most, d.ask.Retention,
		"a retention of %d seconds is above the plan's ceiling of %d", d.ask.Retention, most)
}

func reportRetention(d *decision) Report {
	return reportCount(*d.acc.limits.MaxRetentionSeconds, d.ask.Retention)
}

// Long-poll slots.

func checkParked(d *decision) (checkResult, float64) {
	if !d.ask.Wait {
		return untouched, 0
	}
	most, used := d.mostParked(), d.parked()
	if used >= most {
		return over, 0
	}
	return fits, left(most, used+1)
}

func refuseParked(d *decision) *wire.Error {
	most, used := *d.acc.limits.MaxParkedPops, d.parked()
	if most <= 0 {
		return blocked(plans.LimitParked, "polls", "the plan allows no waiting pops")
	}
	wait := d.untilSlot()
	e := wire.Errorf(wire.RateLimited, "all %d long-poll slots of the plan are taken", most)
	e.RetryAfter = wait
	e.Limit = &wire.Limit{
		Name: plans.LimitParked, Limit: float64(most), Used: float64(used), Unit: "polls", ResetSeconds: wait.Seconds(),
	}
	return e
}

// mostParked is the plan's number, or this gateway's share of it in degraded mode, rounded up.
func (d *decision) mostParked() int64 {
	return (*d.acc.limits.MaxParkedPops + d.acc.gateways - 1) / d.acc.gateways
}

// parked is how many slots are taken, in the fleet when Redis was asked.
func (d *decision) parked() int64 {
	if d.verdict.asked(limitParked) {
		return d.verdict.slot.Parked
	}
	return int64(len(d.acc.parked))
}

// untilSlot is the time until the first parked poll reaches its deadline.
func (d *decision) untilSlot() time.Duration {
	if d.verdict.asked(limitParked) {
		return max(time.Millisecond, time.Duration(d.verdict.slot.UntilFree)*time.Microsecond)
	}
	deadline, _ := d.acc.parked.earliest()
	return max(time.Millisecond, time.Duration(deadline-d.t)) // a slot past its deadline is about to be freed
}

func reportParked(d *decision) Report {
	r := reportCount(*d.acc.limits.MaxParkedPops, d.parked())
	if d.parked() > 0 {
		r.Reset = d.untilSlot()
	}
	return r
}

// Storage and monthly quotas. A push without items stores nothing and passes both.

func checkStorage(d *decision) (checkResult, float64) {
	if !d.ask.retains() {
		return untouched, 0
	}
	most := *d.acc.limits.MaxRetainedBytes
	used := d.acc.storage.Total(d.acc.gateways) + d.ask.PayloadBytes
	if d.acc.storage.Full(most, d.acc.gateways) || d.mustFitStorage() && used > most {
		return over, 0
	}
	return fits, left(most, used)
}

// mustFitStorage reports whether the storage quota needs room for the whole request. Smaller requests pass until it is full.
func (d *decision) mustFitStorage() bool {
	return d.excess(limitKeyMessages)+d.excess(limitMessages) > 0
}

func refuseStorage(d *decision) *wire.Error {
	most, used := *d.acc.limits.MaxRetainedBytes, d.acc.storage.Total(d.acc.gateways)
	e := wire.Errorf(wire.StorageQuotaExceeded, "the cluster retains %d of %d bytes", used, most)
	switch {
	case most == 0:
		e.Detail = "the plan stores nothing: its cap on retained bytes is zero"
	case d.acc.storage.Blocked:
		e.Detail += fmt.Sprintf("; pushes resume at %d", limit.ReleaseLevel(most))
	case d.mustFitStorage():
		e.Detail += fmt.Sprintf("; the batch has %d", d.ask.PayloadBytes)
	}
	e.Detail += "; " + remedy(plans.LimitStorage, most)
	e.Limit = &wire.Limit{Name: plans.LimitStorage, Limit: float64(most), Used: float64(used), Unit: "bytes"}
	return e
}

func reportStorage(d *decision) Report {
	return reportCount(*d.acc.limits.MaxRetainedBytes, d.acc.storage.Total(d.acc.gateways))
}

func checkMonth(d *decision) (checkResult, float64) {
	if !d.ask.durable() {
		return untouched, 0
	}
	m, most := &d.acc.month, *d.acc.limits.MonthlyMessages
	m.Roll(d.now, d.acc.limits.Zone)
	used := m.Used(d.acc.gateways) + int64(d.ask.Messages)
	if used > most {
		return over, 0
	}
	return fits, left(most, used)
}

func refuseMonth(d *decision) *wire.Error {
	m, most := &d.acc.month, *d.acc.limits.MonthlyMessages
	used, messages := m.Used(d.acc.gateways), d.ask.Messages
	e := quotaExceeded(plans.LimitMonth, "messages", most, used,
		"%d of the month's %d messages are used; the request has %d", used, most, messages)
	if int64(messages) <= most {
		e.Limit.ResetSeconds = m.Until(d.now).Seconds()
	}
	return e
}

func reportMonth(d *decision) Report {
	m := &d.acc.month
	r := reportCount(*d.acc.limits.MonthlyMessages, m.Used(d.acc.gateways))
	r.Reset = m.Until(d.now)
	return r
}
