package broker

import (
	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// ackGroups groups the items by partition and lease; the database decides each group atomically. It also returns, per
// group, the indexes of its items in results. An invalid item gets its error in results and joins no group.
func (b *Broker) ackGroups(tenant uuid.UUID, req *wire.AckRequest, results []wire.AckResult) ([]store.AckGroup, [][]int) {
	type address struct{ partition, lease string }
	var groups []store.AckGroup
	var indexes [][]int
	var addresses []address
	var index map[address]int
	last := -1
	for i := range req.Items {
		item := &req.Items[i]
		results[i] = wire.AckResult{Index: i, TransactionID: item.TransactionID}
		at := address{item.PartitionID, item.LeaseID}
		if last < 0 || addresses[last] != at {
			var known bool
			if last, known = index[at]; !known {
				uid, err := uuid.Parse(item.PartitionID)
				switch {
				case item.PartitionID == "":
					results[i].Error = "partitionId is missing"
				case err != nil || len(item.PartitionID) != 36:
					results[i].Error = "partitionId is not a UUID"
				}
				if results[i].Error != "" {
					results[i].Code, last = wire.InvalidRequest, -1
					continue
				}
				if index == nil {
					index = make(map[address]int, 1)
				}
				last = len(groups)
				index[at] = last
				addresses = append(addresses, at)
				groups = append(groups, store.AckGroup{Tenant: tenant, Partition: uid, Group: req.Group, Lease: item.LeaseID})
				n := countSameLease(req.Items[i:])
				groups[last].Items, indexes = make([]store.AckItem, 0, n), append(indexes, make([]int, 0, n))
			}
		}
		if item.TransactionID == "" {
			results[i].Error, results[i].Code = "transactionId is missing", wire.InvalidRequest
			continue
		}
		groups[last].Items = append(groups[last].Items, store.AckItem{
			Hash: segment.HashID(item.TransactionID), Status: item.Status, Reason: item.Error, Offset: -1,
			Delay: item.Delay, DelayGiven: item.DelayGiven, HoldPartition: item.HoldPartition, Unstarted: item.Unstarted,
		})
		indexes[last] = append(indexes[last], i)
	}
	// Drop the groups whose items were all invalid.
	kept := 0
	for i := range groups {
		if len(groups[i].Items) > 0 {
			groups[i].Undelivered = returnsPrefetched(&groups[i])
			groups[kept], indexes[kept] = groups[i], indexes[i]
			kept++
		}
	}
	groups, indexes = groups[:kept], indexes[:kept]
	b.fillOffsets(groups)
	return groups, indexes
}

// countSameLease counts the leading items with the partition and lease of the first.
func countSameLease(items []wire.AckItem) (n int) {
	for n < len(items) && items[n].PartitionID == items[0].PartitionID && items[n].LeaseID == items[0].LeaseID {
		n++
	}
	return n
}

// fillOffsets fills in the items' offsets from the lease cache, if this broker delivered the messages.
func (b *Broker) fillOffsets(groups []store.AckGroup) {
	for i := range groups {
		g := &groups[i]
		if g.Lease == "" {
			continue
		}
		key, parts := b.leases.Get(g.Lease, g.Tenant)
		if parts == nil || key.Group != g.Group {
			continue
		}
		for k := range parts {
			if parts[k].UID == g.Partition {
				parts[k].Locate(g.Items)
				g.Unordered = parts[k].Unordered
			}
		}
	}
}
