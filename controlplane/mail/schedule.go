package mail

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/queengate/queengate/controlplane/mailer"
)

// class is a kind of queued email with its own connections, so that it never waits for another. The claim routines know these names.
type class string

const (
	links       class = "links"
	linkRetries class = "link_retries"
	alerts      class = "alerts"  // findings and security notices
	bulk        class = "bulk"    // statements and price changes
	retries     class = "retries" // of alerts, and of bulk email if the same claim allows bulk
)

// classLimits has the limits of each class on one gateway. A class pauses when the server has rejected the email of pauseAfter tenants
// and accepted nothing in between, because servers also report a rate limit or a wrong setting in that way.
var classLimits = map[class]struct {
	connections, pauseAfter int
	longestPause            time.Duration
}{
	links:       {connections: 3}, // they have rate limits already
	alerts:      {3, 10, firstPause},
	bulk:        {2, 10, maxPause},
	linkRetries: {2, 1, firstPause},
	retries:     {2, 1, firstPause},
}

const (
	// maxLinksInARow leaves notifications a share of the server's rate limit during a flood of sign-ups.
	maxLinksInARow = 4
	// A pause doubles with each failure.
	firstPause = time.Second
	maxPause   = 30 * time.Second
	// Bulk email pauses for bulkPause when the server defers one of the first urgentAttempts of a link or alert. Otherwise it would use
	// all of the server's rate limit while that email waits for its retry. Retries count because another gateway may make them.
	urgentAttempts = 3
	bulkPause      = 15 * time.Second
	// However many are deferred, bulk email runs for minBulkRun after a pause of maxBulkPause.
	maxBulkPause = 20 * time.Second
	minBulkRun   = 5 * time.Second
	// maxTenants bounds each list of tenants.
	maxTenants = 100
)

// slot is the class and tenant that an attempt counts against. Both are empty for a link that skips the queue.
type slot struct {
	class  class
	tenant string
	urgent bool // one of the first urgentAttempts of a link or alert
}

// request is what a claim may return.
type request struct {
	links   bool     // otherwise notifications
	classes []string // best first
	busy    []string // a class, a space, and a tenant that must not get that class's last connection
	recent  []string // tenants that go last, in this order
}

// schedule decides when the next email starts, and whose it may be.
type schedule struct {
	mu          sync.Mutex
	running     []slot
	recent      []string // tenants, by the start of their latest attempt
	linksInARow int
	rejections  map[class]rejections // since the server last accepted an email
	failures    int                  // of the server itself, in a row
	pausedUntil time.Time            // for all classes
	throttling  throttling
}

// throttling is a period in which the server defers urgent email.
type throttling struct{ since, until time.Time }

func (t *throttling) extend() {
	if time.Since(t.until) >= minBulkRun {
		t.since = time.Now()
	}
	t.until = time.Now().Add(bulkPause)
}

func (t *throttling) pausesBulk() bool {
	return time.Until(t.until) > 0 && time.Since(t.since)%(maxBulkPause+minBulkRun) < maxBulkPause
}

type rejections struct {
	tenants     []string
	pausedUntil time.Time
}

func (s *schedule) pauseLeft() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Until(s.pausedUntil)
}

// next returns the claims to try, best first.
func (s *schedule) next(ignorePauses bool) []request {
	s.mu.Lock()
	defer s.mu.Unlock()
	order := []request{s.request(ignorePauses, links, linkRetries), s.request(ignorePauses, alerts, retries, bulk)}
	if s.linksInARow >= maxLinksInARow {
		slices.Reverse(order)
	}
	return slices.DeleteFunc(order, func(r request) bool { return len(r.classes) == 0 })
}

// request asks for those of the classes that may start an attempt. mu is held.
func (s *schedule) request(ignorePauses bool, classes ...class) request {
	r := request{links: classes[0] == links, recent: slices.Clone(s.recent)}
	for _, c := range classes {
		var holders []string
		for _, held := range s.running {
			if held.class == c {
				holders = append(holders, string(c)+" "+held.tenant)
			}
		}
		free := classLimits[c].connections - len(holders)
		paused := time.Until(s.rejections[c].pausedUntil) > 0 || c == bulk && s.throttling.pausesBulk()
		if free > 0 && (ignorePauses || !paused) {
			r.classes = append(r.classes, string(c))
		}
		if free == 1 {
			r.busy = append(r.busy, holders...)
		}
	}
	return r
}

func (s *schedule) started(at slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.recent = append(s.running, at), moveToEnd(s.recent, at.tenant)
	s.linksInARow++
	if at.class != links && at.class != linkRetries {
		s.linksInARow = 0
	}
	if s.failures > 0 { // this is a probe, and the rest waits for its result
		s.pausedUntil = time.Now().Add(maxPause)
	}
}

func (s *schedule) finished(at slot, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.running, at); i >= 0 {
		s.running = slices.Delete(s.running, i, i+1)
	}
	if errors.Is(err, mailer.ErrServer) {
		s.pausedUntil = time.Now().Add(backoff(firstPause, s.failures, maxPause))
		s.failures++
		return
	}
	s.failures, s.pausedUntil = 0, time.Time{}
	switch resultOf(err) {
	case delivered:
		clear(s.rejections)
	case failed:
		if at.urgent && !mailer.Rejected(err) {
			s.throttling.extend()
		}
		r, limits := s.rejections[at.class], classLimits[at.class]
		r.tenants = moveToEnd(r.tenants, at.tenant)
		if n := len(r.tenants) - limits.pauseAfter; n >= 0 {
			r.pausedUntil = time.Now().Add(backoff(firstPause, n, limits.longestPause))
		}
		s.rejections[at.class] = r
	}
}

// moveToEnd makes tenant the last of the list, and drops the first if there are too many.
func moveToEnd(tenants []string, tenant string) []string {
	tenants = append(slices.DeleteFunc(tenants, func(t string) bool { return t == tenant }), tenant)
	return tenants[max(0, len(tenants)-maxTenants):]
}
