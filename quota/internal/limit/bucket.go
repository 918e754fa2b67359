package limit

import (
	"math"
	"math/bits"
	"time"
)

// Amounts are whole millionths of a token and times are nanoseconds, so that a bucket is exact: many small refills equal
// one large refill, and a computed wait is never too short.
const (
	Token  int64 = 1e6
	Second int64 = 1e9

	// maxTokens bounds rates and bursts so that no sum can overflow.
	maxTokens = 1e11

	// debtBursts and debtSeconds bound the debt of deliveries: one huge pop must not stop producers for minutes.
	debtBursts  = 5
	debtSeconds = 60

	// BacklogSeconds bounds the wait that a backlog adds. Beyond it the backlog restarts, so a client that retries too fast
	// cannot delay others indefinitely.
	BacklogSeconds = 60
)

// Bucket is a token bucket. It starts full, refills with time and may go negative. The zero value is not yet configured.
type Bucket struct {
	Rate       int64 // millionths per second; 0 never refills
	Burst      int64
	Capacity   int64 // the level when full: the burst, or more after MakeRoom
	Level      int64 // negative: debt
	Remainder  int64 // rate x time since the last whole millionth, in millionths x 1e-9; always below one second
	At         int64 // time of level
	Configured bool

	Largest int64 // the most that one request may take: the plan's whole burst, even in degraded mode

	// Excess is the part of an overdraft that Level does not show, so that it delays only the next such overdraft. Refill that a
	// full bucket cannot hold repays it, and so do the instalments of a request that waits for it.
	Excess int64

	Window time.Duration // Capacity / Rate: the time from empty to full

	Backlog    Backlog // promised to refused callers
	AckBacklog Backlog // the same for acks, which may go into debt and must not queue behind other requests

	Share Share
}

// Micro converts a plan's number of tokens to millionths.
func Micro(tokens float64) int64 {
	if !(tokens > 0) {
		return 0
	}
	return max(1, int64(math.Round(min(tokens, maxTokens)*float64(Token))))
}

// Tokens is the inverse of micro.
func Tokens(m int64) float64 { return float64(m) / float64(Token) }

// Units is n whole tokens.
func Units(n int) int64 { return int64(min(max(n, 0), maxTokens)) * Token }

// Configure sets rate and burst as of now. The level is kept, but clamped to the new burst. A positive burst below one
// token is raised to one, or no request could ever pass.
func (b *Bucket) Configure(rate, burst, now int64) {
	if burst > 0 {
		burst = max(burst, Token)
	}
	if !b.Configured {
		*b = Bucket{Level: burst, At: now, Configured: true}
	} else if b.Rate == rate && b.Burst == burst {
		return
	}
	b.Refill(now)
	b.Rate, b.Burst, b.Capacity, b.Largest, b.Remainder = rate, burst, burst, burst, 0
	b.Window = b.UntilGrown(burst)
	b.Level = min(b.Level, burst)
	b.Backlog, b.AckBacklog = Backlog{}, Backlog{} // computed at the old rate
}

// Blocked reports whether nothing will ever fit.
func (b *Bucket) Blocked() bool { return b.Rate == 0 || b.Burst == 0 }

// MakeRoom raises the capacity to n, so that in degraded mode a legal batch larger than this gateway's share of the
// burst can pass eventually. It lasts until the rate or burst changes.
func (b *Bucket) MakeRoom(n, now int64) {
	if n <= b.Capacity || n > b.Largest {
		return
	}
	b.Refill(now) // earlier overflow stays lost
	b.Capacity = n
	b.Window = b.UntilGrown(n)
}

// DebtFloor is the lowest level that deliveries may leave.
func (b *Bucket) DebtFloor() int64 { return -min(debtBursts*b.Burst, debtSeconds*b.Rate) }

// Refill brings the level up to now; an earlier now changes nothing.
func (b *Bucket) Refill(now int64) {
	dt := now - b.At
	if dt <= 0 {
		return
	}
	b.At = now
	if b.grow(dt); b.Share.Open {
		b.refillShare(dt)
	}
}

func (b *Bucket) grow(dt int64) {
	if b.Level == b.Capacity && b.Excess == 0 {
		return
	}
	grown, rem := growth(b.Rate, dt, b.Remainder)
	room := b.Capacity - b.Level
	if grown >= room+b.Excess {
		b.Level, b.Excess, b.Remainder = b.Capacity, 0, 0
		return
	}
	b.Level, b.Excess, b.Remainder = b.Level+min(grown, room), b.Excess-max(0, grown-room), rem
}

// growth returns what rate yields in dt on top of the remainder rem, and the new remainder. It saturates.
func growth(rate, dt, rem int64) (grown, left int64) {
	hi, lo := bits.Mul64(uint64(rate), uint64(dt))
	lo, carry := bits.Add64(lo, uint64(rem), 0)
	hi += carry
	if hi >= uint64(Second) {
		return math.MaxInt64, 0
	}
	q, r := bits.Div64(hi, lo, uint64(Second))
	if q > math.MaxInt64 {
		return math.MaxInt64, 0
	}
	return int64(q), int64(r)
}

// Take removes n, which the caller has checked to fit or to be owed.
func (b *Bucket) Take(n int64) {
	if b.Level -= n; b.Share.Kind != MessageShare {
		return
	}
	if b.Share.Open {
		b.Share.Level -= n
	} else if b.Level < 0 { // a producer's overdraft, which a share that opened later would forgive
		b.Share.Level = b.Level
		b.OpenShare()
	}
}

// Debit removes n, but does not go below floor.
func (b *Bucket) Debit(n, floor int64) {
	if b.Level < floor {
		return
	}
	if b.Level -= n; b.Level < floor {
		b.Level, b.Remainder = floor, 0
	}
}

// Refund returns n unused tokens and shortens the backlogs.
func (b *Bucket) Refund(n int64) {
	if b.Level += n; b.Level >= b.Capacity {
		b.Level, b.Remainder = b.Capacity, 0
	}
	if b.Share.Kind == MessageShare {
		b.Share.Level += n
		b.boundShare()
	}
	b.Backlog.Owed = max(0, b.Backlog.Owed-n)
	b.AckBacklog.Owed = max(0, b.AckBacklog.Owed-n)
}

// Full reports whether the bucket is equivalent to a new one.
func (b *Bucket) Full() bool {
	return !b.Configured || (b.Level-b.Excess >= b.Capacity || b.Rate == 0) && b.Backlog.Left(b) == 0 && b.AckBacklog.Left(b) == 0
}

// UntilGrown returns the least time after which the bucket has grown by n more.
func (b *Bucket) UntilGrown(n int64) time.Duration {
	if n <= 0 {
		return 0
	}
	if b.Rate == 0 {
		return math.MaxInt64
	}
	hi, lo := bits.Mul64(uint64(n), uint64(Second))
	lo, borrow := bits.Sub64(lo, uint64(b.Remainder), 0)
	hi -= borrow
	if hi >= uint64(b.Rate) {
		return math.MaxInt64
	}
	q, r := bits.Div64(hi, lo, uint64(b.Rate))
	if r > 0 {
		q++
	}
	return time.Duration(min(q, math.MaxInt64))
}

// JoinBacklog adds a refused request for n tokens, which passes at level need, to q, one of b's backlogs. It returns how
// long after b.At the client should retry. b must not be blocked.
func (b *Bucket) JoinBacklog(q *Backlog, n, need int64) time.Duration {
	missing := need - b.Level
	owed := missing
	if left := q.Left(b); left > 0 {
		if behind := left + n; behind > owed && behind-owed <= BacklogSeconds*b.Rate {
			owed = behind
		}
	}
	*q = Backlog{Owed: owed, At: b.At}
	return b.UntilGrown(owed)
}

// Backlog is a virtual queue of refused requests: the refill needed, as of At, until the last of them is served. It
// spreads their retry times.
//
// It does not identify clients, so it shrinks at four thirds of the refill rate. SDKs retry up to a fifth early, and
// such a retry must not queue behind itself.
type Backlog struct{ Owed, At int64 }

// Left returns the remaining backlog as of b.At.
func (q *Backlog) Left(b *Bucket) int64 {
	if q.Owed == 0 || b.At <= q.At {
		return q.Owed
	}
	grown, _ := growth(b.Rate, b.At-q.At, 0)
	grown = min(grown, q.Owed)
	return max(0, q.Owed-grown-grown/3)
}
