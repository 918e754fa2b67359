package edge

import (
	"hash/maphash"
	"net/netip"
	"time"

	"golang.org/x/time/rate"

	"github.com/queengate/queengate/wire"
)

// authFailureBuckets bounds the memory of AuthFailures at about 1.5 MB.
const authFailureBuckets = 1 << 14

// AuthFailures throttles addresses that keep sending invalid credentials. It is asked only after a credential has
// failed, so valid ones always pass, and two addresses that hash to one bucket cannot lock each other out.
// A nil *AuthFailures throttles nothing. Safe for concurrent use.
type AuthFailures struct {
	seed    maphash.Seed
	buckets [authFailureBuckets]*rate.Limiter
}

// NewAuthFailures allows each address perMinute failures. It returns nil if perMinute is not positive.
func NewAuthFailures(perMinute int) *AuthFailures {
	if perMinute <= 0 {
		return nil
	}
	f := &AuthFailures{seed: maphash.MakeSeed()}
	for i := range f.buckets {
		f.buckets[i] = rate.NewLimiter(rate.Limit(perMinute)/60, perMinute)
	}
	return f
}

// Record counts a failure and returns a refusal if the address has had too many.
func (f *AuthFailures) Record(addr netip.Addr, now time.Time) *wire.Error {
	if f == nil {
		return nil
	}
	bucket := f.buckets[maphash.Comparable(f.seed, limitKey(addr))%authFailureBuckets]
	if bucket.AllowN(now, 1) {
		return nil
	}
	wait := (1 - bucket.TokensAt(now)) / float64(bucket.Limit())
	return &wire.Error{Code: wire.AuthThrottled, RetryAfter: time.Duration(wait * float64(time.Second))}
}
