package proxy

import (
	"hash/maphash"
	"net/netip"
	"time"

	"golang.org/x/time/rate"

	"github.com/queengate/queengate/wire"
)

// authFailureBuckets bounds the memory of authFailures at about 1.5 MB.
const authFailureBuckets = 1 << 14

// authFailures throttles addresses that keep sending invalid credentials. It is asked only after a credential has
// failed, so valid ones always pass, and two addresses that hash to one bucket cannot lock each other out.
// A nil *authFailures throttles nothing. Safe for concurrent use.
type authFailures struct {
	seed    maphash.Seed
	buckets [authFailureBuckets]*rate.Limiter
}

func newAuthFailures(perMinute int) *authFailures {
	if perMinute <= 0 {
		return nil
	}
	f := &authFailures{seed: maphash.MakeSeed()}
	for i := range f.buckets {
		f.buckets[i] = rate.NewLimiter(rate.Limit(perMinute)/60, perMinute)
	}
	return f
}

// record counts a failure and returns a refusal if the address has had too many.
func (f *authFailures) record(addr netip.Addr, now time.Time) *wire.Error {
	if f == nil {
		return nil
	}
	bucket := f.buckets[maphash.Comparable(f.seed, wallKey(addr))%authFailureBuckets]
	if bucket.AllowN(now, 1) {
		return nil
	}
	wait := (1 - bucket.TokensAt(now)) / float64(bucket.Limit())
	return &wire.Error{Code: wire.AuthThrottled, RetryAfter: time.Duration(wait * float64(time.Second))}
}
