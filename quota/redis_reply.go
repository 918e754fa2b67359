package quota

import (
	"time"

	"github.com/queengate/queengate/quota/internal/decide"
	"github.com/queengate/queengate/quota/internal/limit"
	"github.com/queengate/queengate/quota/internal/redispipe"
)

// A reply is applied to its locked ledger in two steps: mirror before the rules run, and finish after them.

// decode reads the reply. It returns false if the call failed or Redis ignored it as outdated.
func (call *scriptCall) decode(x *redispipe.Call) bool {
	return x.Err == nil && call.reply.Decode(x.Packed) && len(call.reply.Rates) == len(call.Rates)
}

// admitted reports whether Redis has charged the request.
func (call *scriptCall) admitted() bool { return call.Admit && !call.reply.Refused }

// mirrorMaxAge is how long the mirror may justify a refusal. Refunds at other gateways can go unseen for that long.
const mirrorMaxAge = int64(time.Second)

// mirror copies the state in the reply into the account, for the rules to see.
func (f *fleet) mirror(l *ledger, call *scriptCall) {
	const nanosPerMicro = int64(time.Microsecond)
	s := l.sync
	for i := range call.buckets {
		b, r := call.buckets[i].mirror, &call.reply.Rates[i]
		if !b.Configured {
			continue
		}
		call.buckets[i].planRate = b.Rate
		b.Level, b.Remainder, b.At, b.Rate = r.Level, r.Remainder*nanosPerMicro, max(b.At, call.t), r.RefillRate
		b.Excess = r.Excess
		b.Backlog, b.AckBacklog = limit.Backlog{Owed: r.Backlog, At: b.At}, limit.Backlog{Owed: r.AckBacklog, At: b.At}
		b.Share = limit.Share{Kind: b.Share.Kind, Open: r.ShareTTL > 0, Level: r.ShareLevel, Expires: b.At + r.ShareTTL*nanosPerMicro}
		s.waitlist.throttled = s.waitlist.throttled || r.Backlog > 0 || b.Share.Open
		u := call.buckets[i].pending
		u.freshUntil, u.refusedBy = call.t+mirrorMaxAge, [2]int64{}
		if r.Over {
			u.refusedBy = [2]int64{call.Rates[i].PerSecond, call.Rates[i].Burst}
		}
	}
	if len(call.queues) > 0 {
		f.applyNameState(l, s, &call.reply.Names)
	}
	f.mirrorQuotas(l, call)
}

// verdict returns Redis's decision on each limit. prior, if not nil, is that of earlier calls on the request's names.
func (call *scriptCall) verdict(prior *redisVerdict) *redisVerdict {
	r := &call.reply
	v := &redisVerdict{names: r.Names}
	if prior != nil {
		v.results, v.names = prior.results, prior.names
	}
	for i, b := range call.buckets {
		v.set(b.limit, call.Rates[i].Mode, r.Rates[i].Over)
	}
	if r.Names.Known {
		v.set(limitQueues, call.Names.QueueMode, r.Names.QueuesOver)
		v.set(limitPartitions, call.Names.PartitionMode, r.Names.PartitionsOver)
	}
	v.set(limitParked, call.Slots.Mode, r.Slots.Over)
	// Incomplete usage is enough to refuse a request, but not to admit it.
	if r.Storage.Known || r.Storage.Over {
		v.set(limitStorage, call.Storage.Mode, r.Storage.Over)
	}
	if r.Month.Known || r.Month.Over {
		v.set(limitMonth, call.Month.Mode, r.Month.Over)
	}
	return v
}

// finish applies the renewals of leases, and notes when the call's limits are due again.
func (call *scriptCall) finish(l *ledger) {
	s := l.sync
	for i, b := range call.buckets {
		if b.mirror.Configured {
			b.mirror.Rate = b.planRate // the reply's is lower while tokens are withheld
		}
		b.pending.lease.renewed(call, call.reply.Rates[i].Lease)
		s.noteKey(b.key)
	}
	s.slots.lease.renewed(call, call.reply.Slots.Lease)
	s.storage.lease.renewed(call, call.reply.Storage.Lease)
	s.month.lease.renewed(call, call.reply.Month.Lease)
	if call.Slots.Limited() {
		s.renewSlotsAt = nextSlotRenewal(call.t)
	}
}

// undo refunds what an admitted call took in Redis.
func (call *scriptCall) undo(s *syncState) {
	for i, b := range call.buckets {
		if !call.Rates[i].DebitedLater && !call.reply.Rates[i].Over {
			b.pending.Refund += call.Rates[i].Amount
			b.pending.Excess -= call.Rates[i].Excess
			s.noteKey(b.key)
		}
	}
	s.slots.change -= call.Slots.Amount
	s.storage.change -= call.Storage.Amount
	if call.monthOf == s.monthOf {
		s.month.change -= call.Month.Amount
	}
	call.reportAgain(s)
}

// reportAgain makes the reservations of a call due, because Redis may have them wrong.
func (call *scriptCall) reportAgain(s *syncState) {
	for r, q := range map[*reservation]*decide.Quota{&s.slots: &call.Slots, &s.storage: &call.Storage, &s.month: &call.Month} {
		r.lease.failed(call)
		if q.Limited() {
			r.reportAt = immediately
		}
	}
}

// failed handles a call whose outcome is unknown. Tokens that it took or returned are lost, which is the safe side. Its stored
// bytes are kept for the next call; reservations and monthly usage are resent in full.
func (f *fleet) failed(l *ledger, call *scriptCall) {
	s := l.sync
	s.epoch = f.sequence.Add(1)
	for _, b := range call.buckets {
		b.pending.lease.failed(call)
		s.noteKey(b.key)
	}
	call.reportAgain(s)
	l.acc.storage.Store(call.storedBytes, call.now, call.t)
}
