package demand

import (
	"slices"
	"time"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/quota"
	"github.com/queengate/queengate/wire"
)

// This file maps limits to the demand that is recorded for them.

// seriesID names a limit whose demand is kept per second.
type seriesID int

const (
	seriesRequests seriesID = iota // the amount is the acks, which are not counted in requests
	seriesMessages
	seriesBytes
	seriesDelivery
	seriesKVReads
	seriesKVWrites
	seriesParked // the amount is the most polls that waited at once

	// This one belongs to no limit. Its amount is the messages that the message rate refused. Its requests are the pushes that
	// the request rate refused, whose size is unknown.
	seriesRefusedPushes
	seriesRefusedForBytes // nor does this one; its amount is the messages that the byte rate refused
	seriesCount
)

// seriesNames are the names of the limits, and of their columns.
var seriesNames = [seriesCount]string{
	plans.LimitRequests, plans.LimitMessages, plans.LimitBytes, plans.LimitDelivery, plans.LimitKVReads, plans.LimitKVWrites,
	plans.LimitParked, "refused_pushes", "refused_for_bytes",
}

func seriesOf(limit string) seriesID { return seriesID(slices.Index(seriesNames[:], limit)) }

// sizeID names a property of requests that is kept as a histogram per hour. The values are stored, so never renumber them.
// Features use those from sizeFeatures upward, so give a new size an explicit value from 1000.
type sizeID int

const (
	sizePayload sizeID = iota
	sizeBatch
	sizeBody
	sizeRetention
	sizeTimerDelay
	sizeKVReads
	sizeKVWrites
	sizeStores   // 1 for a request that stores messages
	sizeFeatures // and those after it: 1 for a request that needs features[id-sizeFeatures]
)

const (
	sizeStorageLimit  sizeID = 1000 // the storage quota that refused a request
	sizeStorageExcess sizeID = 1001 // 1 for each byte of such a request
	sizeMonthLimit    sizeID = 1002 // the same two for the monthly quota and messages
	sizeMonthExcess   sizeID = 1003
	sizeBytes         sizeID = 1004 // what a request takes from the byte rate

	sizeGroups sizeID = 2000 // and groupIDs after it: 1 for a poll of the consumer group whose name has that hash
	groupIDs   sizeID = 4096
)

// quotaSizes are the sizes that record the refusals of a quota.
type quotaSizes struct{ limit, excess sizeID }

var sizesOfQuota = map[string]quotaSizes{
	plans.LimitStorage: {sizeStorageLimit, sizeStorageExcess},
	plans.LimitMonth:   {sizeMonthLimit, sizeMonthExcess},
}

var features = wire.PlanFeatures()

// sizeOfLimit maps a limit to the size that it bounds. For a rate, it is the burst that bounds it.
var sizeOfLimit = map[string]sizeID{
	plans.LimitPayload: sizePayload, plans.LimitBatch: sizeBatch, plans.LimitBody: sizeBody, plans.LimitRetention: sizeRetention,
	wire.LimitTimerHorizon: sizeTimerDelay,
	plans.LimitMessages:    sizeBatch, plans.LimitBytes: sizeBytes, plans.LimitKVReads: sizeKVReads, plans.LimitKVWrites: sizeKVWrites,
}

// Request records a request that was admitted or, unless refusedBy is "", refused by that limit.
func (t *Tracker) Request(a *quota.Request, refusedBy string, now time.Time) {
	if t == nil {
		return
	}
	unix, part := now.Unix(), partOf(now)
	t.mu.Lock()
	defer t.mu.Unlock()
	if !a.Wait || refusedBy != "" {
		t.holdUntil = 0
	}
	second, sizes := t.at(unix)
	rate := func(id seriesID, requests, amount int) {
		if refusedBy == "" || refusedBy == seriesNames[id] {
			second[id].add(uint64(requests), uint64(amount), part)
		}
	}
	size := func(id sizeID, limit string, n int64) {
		if n > 0 && (refusedBy == "" || refusedBy == limit) {
			sizes.add(id, n, 1, unix)
		}
	}
	if a.Cost == wire.CostSettle || a.Cost == wire.CostMixed {
		rate(seriesRequests, 0, 1)
	} else {
		rate(seriesRequests, 1, 0)
	}
	switch {
	case a.Cost == wire.CostDelivery:
		rate(seriesDelivery, 1, 0)
	case a.Cost == wire.CostMessages && a.Messages > 0:
		rate(seriesMessages, 1, a.Messages)
		if !a.Overdraft {
			size(sizeBatch, plans.LimitBatch, int64(a.Messages))
		}
		size(sizePayload, plans.LimitPayload, a.LargestItem)
	}
	if bytes := a.PayloadBytes - a.IDBytes; bytes > 0 {
		rate(seriesBytes, 1, int(bytes))
		if !a.Overdraft && !a.Indivisible { // these may exceed the burst
			size(sizeBytes, plans.LimitBytes, bytes)
		}
	}
	switch {
	case refusedBy == plans.LimitBytes:
		second[seriesRefusedForBytes].add(0, uint64(a.Messages), part)
	case refusedBy == plans.LimitMessages:
		second[seriesRefusedPushes].add(0, uint64(a.Messages), part)
	case refusedBy == plans.LimitRequests && a.Cost == wire.CostMessages:
		second[seriesRefusedPushes].add(1, 0, part)
	}
	if a.Messages > 0 && !a.Transient {
		size(sizeStores, "", 1)
	}
	if a.KVReads > 0 {
		rate(seriesKVReads, 1, a.KVReads)
		size(sizeKVReads, plans.LimitKVReads, int64(a.KVReads))
	}
	if a.KVWrites > 0 {
		rate(seriesKVWrites, 1, a.KVWrites)
		size(sizeKVWrites, plans.LimitKVWrites, int64(a.KVWrites))
	}
	size(sizeBody, plans.LimitBody, a.BodyBytes)
	size(sizeRetention, plans.LimitRetention, a.Retention)
}

// Refused records a request that a limit has refused.
func (t *Tracker) Refused(a *quota.Request, by *wire.Limit, now time.Time) {
	t.Request(a, by.Name, now)
	ids, isQuota := sizesOfQuota[by.Name]
	if t == nil || !isQuota {
		return
	}
	excess := a.PayloadBytes
	if by.Name == plans.LimitMonth {
		excess = int64(a.Messages)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	_, sizes := t.at(now.Unix())
	sizes.add(ids.limit, max(1, int64(by.Limit)), 1, now.Unix())
	sizes.add(ids.excess, 1, max(1, excess), now.Unix())
}
