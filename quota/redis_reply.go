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
func (call *scriptCall) admitted() bool { return call.Action == decide.Admit && !call.reply.Refused }

// charged reports whether Redis has taken the Amount of the call's i-th rate.
func (call *scriptCall) charged(i int) bool {
	return call.admitted() && !call.Rates[i].DebitedLater && !call.reply.Rates[i].Over
}

// mirror copies the state in the reply into the account, for the rules to see.
func (f *fleet) mirror(l *ledger, call *scriptCall) {
	const nanosPerMicro = int64(time.Microsecond)
	s := l.sync
	for i := range call.buckets {
		b, r := call.buckets[i].mirror, &call.reply.Rates[i]
		if !b.Configured {
			continue
		}
		b.Level, b.Remainder, b.At, b.Rate = r.Level, r.Remainder*nanosPerMicro, max(b.At, call.t), r.RefillRate
		b.Excess = r.Excess
		b.Backlog, b.AckBacklog = limit.Backlog{Owed: r.Backlog, At: b.At}, limit.Backlog{Owed: r.AckBacklog, At: b.At}
		b.Share = limit.Share{Kind: b.Share.Kind, Open: r.ShareTTL > 0, Level: r.ShareLevel, Expires: b.At + r.ShareTTL*nanosPerMicro}
		s.waitlist.throttled = s.waitlist.throttled || r.Backlog > 0 || b.Share.Open
	}
	if len(call.queues) > 0 {
		f.applyNameState(l, s, &call.reply.Names)
	}
	f.mirrorQuotas(l, call)
	s.mirroredAt, s.fresh = call.t, true
	if call.key != nil {
		call.key.mirroredAt, call.key.fresh = call.t, true
	}
}

// verdict returns Redis's decision on each limit. prior, if not nil, is that of earlier calls on the request's names.
func (call *scriptCall) verdict(prior *redisVerdict) *redisVerdict {
	r := &call.reply
	v := &redisVerdict{names: r.Names, slot: r.Slot}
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
	v.set(limitParked, call.Slot.Mode, r.Slot.Over)
	// Incomplete usage is enough to refuse a request, but not to admit it.
	if r.Storage.Known || r.Storage.Over {
		v.set(limitStorage, call.Storage.Mode, r.Storage.Over)
	}
	if r.Month.Known || r.Month.Over {
		v.set(limitMonth, call.Month.Mode, r.Month.Over)
	}
	return v
}

// finish adds what Redis has granted to the leases and advances, and puts back leased tokens that the request did not spend.
func (call *scriptCall) finish(l *ledger) {
	for i, b := range call.buckets {
		rate := &call.Rates[i]
		if b.mirror.Configured {
			b.mirror.Rate = l.acc.perGateway(rate.PerSecond) // the reply's is lower while tokens are withheld
		}
		if rate.Update.LeaseSequence == 0 {
			continue
		}
		leased := call.reply.Rates[i].Granted
		if !call.charged(i) {
			leased += rate.FromLease
		}
		b.mirror.Level -= leased
		if b.pending.Left += leased; b.pending.Left > 0 {
			b.pending.Expires = call.t + limit.LeaseLife.Nanoseconds()
		}
	}
	if s := l.sync; call.leasing {
		s.leasing, s.lastUsed = false, max(s.lastUsed, call.t)
		s.storage.addAdvance(call.reply.Storage.Granted, call.t)
		if call.monthOf == s.monthOf {
			s.month.addAdvance(call.reply.Month.Granted, call.t)
		}
	}
}

// undo refunds, with the cluster's next call, what an admitted call took in Redis.
func (f *fleet) undo(s *syncState, call *scriptCall) {
	for i, b := range call.buckets {
		if call.charged(i) {
			b.pending.Refund += call.Rates[i].Amount
			b.pending.Excess -= call.Rates[i].Excess
		}
	}
	s.storage.change -= call.Storage.Amount
	if call.monthOf == s.monthOf {
		s.month.change -= call.Month.Amount
	}
	f.freeSlot(s, call.Slot.ID)
}

// failed handles a call whose outcome is unknown. Tokens that it took or returned are lost, which is the safe side. Its stored
// bytes are kept for the next call; reservations and monthly usage are resent in full after the outage.
func (call *scriptCall) failed(l *ledger) {
	if call.leasing {
		l.sync.leasing = false
	}
	switch storage, bytes := &l.acc.storage, call.Storage.StoredBytes; {
	case bytes <= 0:
	case storage.Mirrored:
		storage.Unreported += bytes
	default:
		storage.Store(bytes, call.now)
	}
}
