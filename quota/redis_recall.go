package quota

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/quota/internal/redispipe"
)

// Recalls arrive on a Redis channel, as the key of a limit. Each heartbeat publishes its gateway's name there too. A gateway takes
// long leases only while it receives the names of all gateways, which shows that their recalls would reach it.

const (
	// recallBudgets is how long a request waits for recalled leases, in multiples of redis.budget. A recall takes three round trips.
	recallBudgets = 8

	// channelSilence is how long a gateway's name, or any message, may be missing from the channel.
	channelSilence = 4 * beatEvery
)

// listen receives messages until the subscription fails.
func (f *fleet) listen(ctx context.Context) {
	if f.leases && f.connected() {
		f.pipe.Listen(ctx, f.prefix+"recalls", channelSilence, f.receive)
	}
}

// receive handles one message. The channel is shared by all databases of a Redis, so the cluster may be unknown.
func (f *fleet) receive(message string) {
	if gateway, err := strconv.ParseInt(message, 10, 64); err == nil {
		f.publishers.Store(gateway, f.listingTime())
		return
	}
	cluster, _ := uuid.Parse(redispipe.HashTag(message))
	l := f.limiter.shard(cluster).all()[cluster]
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sync != nil {
		l.recall(message)
		f.sync(l, max(f.limiter.at(f.listingTime()), l.acc.touched))
	}
}

// chooseTerms selects the terms of leases for the gateways that send heartbeats.
func (f *fleet) chooseTerms(gateways []int64) {
	if !f.leases {
		return
	}
	for gateway, at := range f.publishers.Range {
		if f.listingTime().Sub(at.(time.Time)) > channelSilence {
			f.publishers.Delete(gateway)
		}
	}
	silent := func(gateway int64) bool {
		_, publishes := f.publishers.Load(gateway)
		return !publishes
	}
	terms := longLeases
	if slices.ContainsFunc(gateways, silent) {
		terms = shortLeases
	}
	if f.terms.Swap(terms) == longLeases && terms == shortLeases {
		f.voidAll()
	}
}
