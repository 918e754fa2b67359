package sdkfiles

import (
	"errors"
	"hash/maphash"
	"io"
	"net/netip"
	"time"

	"golang.org/x/time/rate"
)

// Downloads need no key. Clients are hashed into a fixed number of token buckets, which bounds each client's rate, the
// total rate and the memory. Each program has buckets of its own, because it is many times larger than a package.
const (
	buckets          = 32
	packageInterval  = time.Second
	packageBurst     = 20
	queenctlInterval = time.Minute
	queenctlBurst    = 5
	serverInterval   = 10 * time.Minute
	serverBurst      = 3

	// maxDownloadTime ends the downloads of slow readers. With the rates, it bounds how many downloads are open at once.
	maxDownloadTime = 10 * time.Minute
)

// limiter allows each client a burst of downloads, and then one per interval.
type limiter struct {
	interval time.Duration
	seed     maphash.Seed
	buckets  [buckets]*rate.Limiter
}

func newLimiter(interval time.Duration, burst int) *limiter {
	l := &limiter{interval: interval, seed: maphash.MakeSeed()}
	for i := range l.buckets {
		l.buckets[i] = rate.NewLimiter(rate.Every(interval), burst)
	}
	return l
}

// allow takes a token from the bucket of a client. An IPv6 client usually owns a whole /64.
func (l *limiter) allow(remote string) bool {
	peer, _ := netip.ParseAddrPort(remote) // clients without an address share a bucket
	addr := peer.Addr().Unmap()
	network, _ := addr.Prefix(min(addr.BitLen(), 64))
	return l.buckets[maphash.Comparable(l.seed, network)%buckets].Allow()
}

var errDownloadTooSlow = errors.New("download from " + Prefix + " exceeded its time limit")

// deadlineReader fails once its deadline has passed.
type deadlineReader struct {
	reader   io.Reader
	deadline time.Time
}

func (d deadlineReader) Read(p []byte) (int, error) {
	if time.Now().After(d.deadline) {
		return 0, errDownloadTooSlow
	}
	return d.reader.Read(p)
}
