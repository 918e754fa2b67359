// Package waitlist remembers the requests that a cluster's rates have refused or delayed, so that newer requests leave
// them their tokens. It only ever raises the bucket level that a request needs: whatever it holds, no more is admitted
// than the buckets allow. docs/design/quotas.md has the reasoning.
//
// A request first finds its Position with List.Locate, and must leave List.Reserved tokens in each bucket. If it is
// refused, List.ScheduleRetry stores its ticket and returns its Retry-After. If it is admitted, List.Release frees the
// ticket. Times are nanoseconds on the limiter's clock, and amounts are millionths of a token.
package waitlist

import (
	"cmp"
	"math"
	"slices"

	"github.com/queengate/queengate/quota/internal/limit"
)

const (
	MaxRetryTickets = 1024   // per cluster; further refusals get a Retry-After but no priority
	MaxWaiters      = 10_000 // delayed requests per cluster; further requests are refused
	MaxRates        = 11     // the room for rates in a ticket

	// linger is how long a ticket stays valid after it was due, and how long an empty list is kept.
	linger = 5 * limit.Second

	// impatientAfter is the number of early attempts from which a ticket that nobody redeems on time is taken for that of one
	// client that ignored Retry-After. Single early attempts are common among obedient clients that share a ticket.
	impatientAfter = 2

	// usageMemory is the time constant of the measured ratio of deliveries to pushes.
	usageMemory = 20 * limit.Second
	maxFanOut   = 8

	// promptDelivery is how soon after a push a consumer without a backlog usually has its messages.
	promptDelivery = limit.Second / 20
)

// Rank is a ticket's priority. Up to Last, it counts refusals; an attempt that comes too early does not count.
type Rank uint8

// The ranks. Gateways exchange their values.
const (
	New      Rank = iota // no priority
	Refused              // the client may never come back, so no tokens are reserved for it
	Returned             // the client has shown that it retries, so tokens are reserved for it
	Urgent               // its wait allows for a retry that comes early
	Last                 // served in order of arrival
	Delayed              // waits at a gateway
	removed              // only in updates for other gateways
)

// Ticket is the place of one request. Identical requests share it, so sending more often gains nothing.
type Ticket struct {
	ID       uint64 // the request's fingerprint; random for a delayed request
	Key      uint64 // of the API key, if that has limits of its own
	Arrived  int64  // Unix nanoseconds; only orders tickets, the same way on every gateway
	From, To int64  // when the request is expected back
	Last     int64  // when the last of the identical requests was told to come back
	Rates    RateSet
	Rank     Rank
	Repeated bool  // identical requests come from several clients, or from one that does not wait
	Early    uint8 // attempts that came before From, since the last one that did not; at most impatientAfter

	Amounts [MaxRates]int64 // needed of each rate; last, because most scans do not read it
}

// RateSet has a bit for each rate that a request waits for; see Rate.Bit.
type RateSet uint32

// before reports whether t arrived before other.
func (t *Ticket) before(other *Ticket) bool {
	return t.Arrived < other.Arrived || t.Arrived == other.Arrived && t.ID < other.ID
}

// Waiter is a request that is delayed at this gateway.
type Waiter struct {
	Ticket Ticket
	Done   chan struct{} // closed when it has left
	Debit  int64         // deliveries to charge once it has left
}

// Usage is what was taken from the cluster's message bucket.
type Usage struct{ Pushed, Delivered float64 }

// List is the waitlist of one cluster. Not safe for concurrent use.
type List struct {
	Waiters    []*Waiter // in arrival order
	Replicated bool      // changes are kept for TakeUpdate

	tickets   []Ticket // sorted by From
	keepUntil int64

	// The rates that have a ticket with priority, and a repeated one. Each may have further bits until the next Prune. They spare
	// a flood of different requests from scanning a full list for every rate.
	withPriority, withRepeats RateSet

	recent   Usage // decays with usageMemory
	recentAt int64

	pushedAt, deliveredAt int64 // of the latest usage

	unsent      []Ticket
	unsentUsage Usage
}

// Open returns w, or a new list if w is nil, and keeps it from expiring for a while.
func Open(w *List, now int64) *List {
	if w == nil {
		w = &List{keepUntil: now, recentAt: now, pushedAt: now, deliveredAt: now}
	}
	w.keepUntil = max(w.keepUntil, now+linger)
	return w
}

// Prune drops the expired tickets of w, which may be nil. It returns w, or nil once the cluster is no longer throttled.
func Prune(w *List, now int64) *List {
	if w == nil {
		return nil
	}
	grace := linger
	if w.full() {
		grace = 0
	}
	w.withPriority, w.withRepeats = 0, 0
	for i := len(w.tickets) - 1; i >= 0; i-- {
		if t := &w.tickets[i]; now > max(t.To, t.Last)+grace {
			w.tickets = slices.Delete(w.tickets, i, i+1)
		} else {
			w.note(t)
		}
	}
	if len(w.tickets)+len(w.Waiters) == 0 && now > w.keepUntil {
		return nil
	}
	return w
}

func (w *List) note(t *Ticket) {
	if t.Rank > Refused {
		w.withPriority |= t.Rates
	}
	if t.Repeated {
		w.withRepeats |= t.Rates
	}
}

// Len returns the number of tickets.
func (w *List) Len() int { return len(w.tickets) }

func (w *List) full() bool { return len(w.tickets)-len(w.Waiters) >= MaxRetryTickets }

// Put adds or replaces a ticket, here and on the other gateways.
func (w *List) Put(t Ticket) {
	if w.apply(t); w.Replicated {
		w.unsent = append(w.unsent, t)
	}
}

// Remove removes a ticket, here and on the other gateways.
func (w *List) Remove(id uint64) { w.Put(Ticket{ID: id, Rank: removed}) }

// DropRetries removes the tickets of all refused requests; delayed requests keep their places. w may be nil.
func (w *List) DropRetries() {
	if w == nil {
		return
	}
	for _, t := range slices.Clone(w.tickets) {
		if t.Rank != Delayed {
			w.Remove(t.ID)
		}
	}
}

// index returns the place of a ticket, or -1.
func (w *List) index(id uint64) int {
	for i := range w.tickets {
		if w.tickets[i].ID == id {
			return i
		}
	}
	return -1
}

func (w *List) apply(t Ticket) {
	if i := w.index(t.ID); i >= 0 {
		w.tickets = slices.Delete(w.tickets, i, i+1)
	}
	if t.Rank < removed && len(w.tickets) < MaxRetryTickets+MaxWaiters {
		i, _ := slices.BinarySearchFunc(w.tickets, t.From+1, func(old Ticket, from int64) int { return cmp.Compare(old.From, from) })
		w.tickets = slices.Insert(w.tickets, i, t)
		w.note(&t)
	}
}

// Use records usage of this gateway. w may be nil.
func (w *List) Use(u Usage, now int64) {
	if w == nil {
		return
	}
	if w.addUsage(u, now); w.Replicated {
		w.unsentUsage.Pushed += u.Pushed
		w.unsentUsage.Delivered += u.Delivered
	}
}

func (w *List) addUsage(u Usage, now int64) {
	kept := math.Exp(float64(min(0, w.recentAt-now)) / float64(usageMemory))
	w.recent = Usage{w.recent.Pushed*kept + u.Pushed, w.recent.Delivered*kept + u.Delivered}
	w.recentAt = max(w.recentAt, now)
	if u.Pushed > 0 {
		w.pushedAt = max(w.pushedAt, now)
	}
	if u.Delivered > 0 {
		w.deliveredAt = max(w.deliveredAt, now)
	}
}

// OnlyDeliveredSince reports whether messages of a backlog were delivered after t, and none were pushed.
func (w *List) OnlyDeliveredSince(t int64) bool {
	return w.pushedAt <= t && w.deliveredAt > max(t, w.pushedAt+promptDelivery)
}

// Recent returns the usage of about the last usageMemory. w may be nil.
func (w *List) Recent() Usage {
	if w == nil {
		return Usage{}
	}
	return w.recent
}

// fanOut is how many deliveries have lately been debited per pushed message. It is bounded because consumers may
// be reading a backlog that no recent push has caused.
func (w *List) fanOut(b *limit.Bucket) float64 {
	return min(maxFanOut, w.recent.Delivered/max(w.recent.Pushed, float64(b.Capacity)/3))
}
