package fair

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// admissionRun is a fair queue that finishes 100 requests a second, behind an Admission. It runs on synctest's clock.
type admissionRun struct {
	admission *Admission[int]
	server    *Semaphore[int]
	requests  sync.WaitGroup

	mu          sync.Mutex
	waits       []time.Duration
	retryAfters map[int][]time.Duration // by owner
}

func newAdmissionRun() *admissionRun {
	usual := func(int) Weight { return Usual }
	return &admissionRun{admission: NewAdmission(usual), server: NewSemaphore(1, 1, 1<<20, usual), retryAfters: map[int][]time.Duration{}}
}

func (r *admissionRun) offer(owner, perSecond, seconds int) {
	r.requests.Go(func() {
		for range perSecond * seconds {
			r.requests.Go(func() { r.request(owner) })
			time.Sleep(time.Second / time.Duration(perSecond))
		}
	})
}

func (r *admissionRun) request(owner int) {
	began := time.Now()
	retryAfter, ok := r.admission.Admit(owner, 1)
	if ok {
		r.admission.Begin(owner, 1)
		r.occupy(owner, 10*time.Millisecond)
		r.admission.End(owner, 1, began)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if ok {
		r.waits = append(r.waits, time.Since(began))
	} else {
		r.retryAfters[owner] = append(r.retryAfters[owner], retryAfter)
	}
}

func (r *admissionRun) occupy(owner int, d time.Duration) {
	r.server.Enter(owner, 0, time.Hour, nil)
	time.Sleep(d)
	r.server.Leave()
}

func TestOverloadIsRefusedEarlyAndSparesALightOwner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const light = 99
		r := newAdmissionRun()
		for owner := range 12 {
			r.offer(owner, 25, 30)
		}
		r.offer(light, 2, 30)
		r.requests.Wait()
		if served, longest := len(r.waits), slices.Max(r.waits); served < 3000 || longest > 5*time.Second || r.retryAfters[light] != nil {
			t.Errorf("%d served, longest wait %v, %d refusals of the light owner", served, longest, len(r.retryAfters[light]))
		}
		if low, high := slices.Min(r.retryAfters[0]), slices.Max(r.retryAfters[0]); low < targetWait/2 || high > maxRetryAfter || high-low < 3*time.Second {
			t.Errorf("Retry-After from %v to %v", low, high)
		}

		time.Sleep(2 * time.Second)
		before := r.admission.Refused()
		r.offer(0, 400, 1)
		r.requests.Wait()
		if n := r.admission.Refused() - before; n > 0 || len(r.admission.owners) > 0 {
			t.Errorf("a later burst had %d refusals, and %d owners remain", n, len(r.admission.owners))
		}
	})
}

func TestAStallIsNoOverload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newAdmissionRun()
		r.offer(0, 30, 20)
		time.Sleep(5 * time.Second)
		r.occupy(1, 5*time.Second)
		r.requests.Wait()
		if n := r.admission.Refused(); n > 0 || r.admission.Overloaded() {
			t.Errorf("%d refusals; still overloaded: %t", n, r.admission.Overloaded())
		}
	})
}

func TestLargeRequestsInAQuietQueueCauseNoRefusal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newAdmissionRun()
		r.offer(0, 5, 10)
		for range 5 {
			began := r.admission.Begin(0, 1000)
			time.Sleep(800 * time.Millisecond)
			r.admission.End(0, 1000, began)
			time.Sleep(1200 * time.Millisecond)
		}
		r.requests.Wait()
		if n := r.admission.Refused(); n > 0 {
			t.Errorf("%d refusals", n)
		}
	})
}

// groupCommits offers requests for a minute to a queue whose commits carry up to limit of them. It returns the number of
// refusals, and the longest wait in the second half.
func groupCommits(perSecond, limit int, latency, perRequest time.Duration) (refused uint64, longest time.Duration) {
	const small = 64
	a := NewAdmission(func(int) Weight { return Usual })
	var waiting, committing []time.Time
	var commitStart time.Time
	for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(time.Second / time.Duration(perSecond)) {
		if n := len(committing); n > 0 && time.Since(commitStart) >= latency+time.Duration(n)*perRequest {
			a.Committed(int64(n), small, time.Since(commitStart))
			for _, began := range committing {
				if a.End(0, 1, began); time.Since(start) > time.Minute/2 {
					longest = max(longest, time.Since(began))
				}
			}
			committing = nil
		}
		if _, ok := a.Admit(0, 1); ok {
			waiting = append(waiting, a.Begin(0, 1))
		}
		if n := min(len(waiting), limit); len(committing) == 0 {
			committing, waiting, commitStart = waiting[:n], waiting[n:], time.Now()
		}
	}
	return a.Refused(), longest
}

func TestCommitLatencyIsNoOverload(t *testing.T) {
	t.Parallel()
	const slow, unlimited = 1200 * time.Millisecond, 1 << 20
	for name, c := range map[string]struct {
		perSecond, limit             int
		latency, perRequest, maxWait time.Duration
		refuses                      bool
	}{
		"slow commits":                     {20, 256, slow, 0, 2 * slow, false},
		"slow commits, many requests":      {500, unlimited, slow, 0, 2 * slow, false},
		"very slow commits":                {100, unlimited, 4 * time.Second, 0, 8 * time.Second, false},
		"slow commits that are full":       {500, 256, slow, 0, 5 * time.Second, true},
		"commits that slow down with size": {1000, unlimited, 0, 3 * time.Millisecond, 2500 * time.Millisecond, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			if refused, longest := groupCommits(c.perSecond, c.limit, c.latency, c.perRequest); (refused > 0) != c.refuses || longest > c.maxWait {
				t.Errorf("%s: %d refusals, longest wait %v", name, refused, longest)
			}
		})
	}
}

func TestOverloadEndsWhileLoadContinues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newAdmissionRun()
		r.offer(0, 70, 30)
		r.offer(0, 200, 10)
		time.Sleep(12 * time.Second)
		refused := r.admission.Refused()
		time.Sleep(8 * time.Second)
		overloaded := r.admission.Overloaded()
		r.requests.Wait()
		if later := r.admission.Refused() - refused; refused == 0 || later > 0 || overloaded {
			t.Errorf("%d refusals in the overload and %d after it; still overloaded: %t", refused, later, overloaded)
		}
	})
}
