package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/queengate/queengate/client"
)

// A proxy accepts connections while the application behind it is down, and responds with an error status. A handler can send the
// same status for one job. To tell the two apart, the worker sends HEAD requests that carry no job.
//
// Some handlers respond to every HEAD with such a status. A pause is therefore interrupted by trials, in which a few jobs are posted.
// If one is completed while HEAD still fails, the jobs that got an error have caused it themselves.

const (
	headTimeout = 10 * time.Second
	// resumeWait follows the HEAD that ends a pause. A proxy's rate limit, which responds with 503, has just been spent on it.
	resumeWait = time.Second

	// The wait for the next trial is as long as the outage has lasted, within these bounds.
	minTrialWait = 5 * time.Second
	maxTrialWait = time.Minute
	// A trial ends after trialJobs errors. Its jobs are postponed by trialDelay, so that it reaches the jobs behind them.
	// Later trials meet the same jobs again, so the first is larger unless HEAD is known to work.
	trialJobs      = 10
	firstTrialJobs = 100
	trialDelay     = 5 * time.Second
)

var errUnavailable = errors.New("the application is unavailable")

// outage is what the worker knows about the application behind a proxy.
type outage struct {
	mu        sync.Mutex
	since     time.Time // zero unless the application seems to be down
	trialLeft int       // errors until the worker pauses again
	hadTrial  bool
	hadPause  bool
	suspects  map[string]bool // the ids of the messages that have got an error in this outage

	headWorks   bool            // a HEAD has reached the application
	headUseless bool            // none has, although the application completes jobs
	culprits    map[string]bool // the suspects of outages that only HEAD had confirmed
}

// unavailable reports whether proxies use a status for an application that they cannot reach. CDNs use 520 to 530.
func unavailable(status int) bool {
	return status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout || status >= 520 && status <= 530
}

// timedOut reports whether a proxy uses a status for an application that has not responded in time.
func timedOut(status int) bool { return status == http.StatusGatewayTimeout || status == 524 }

// suggestsOutage reports whether a job's response needs a check.
func suggestsOutage(resp *http.Response) bool {
	if _, postponed := retryAfter(resp); postponed {
		return false
	}
	// nginx responds to a POST for a static maintenance page with 405.
	return unavailable(resp.StatusCode) || resp.StatusCode == http.StatusMethodNotAllowed
}

// head returns an error if the application seems to be down. The request has neither the query nor the headers of a job's request,
// because they can hold the secret with which a handler would take it for work.
func (e *endpoint) head(ctx context.Context) error {
	target := *e.URL
	target.RawQuery = ""
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, target.String(), nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "queenctl")
	req.Host = cmp.Or(e.Header.Get("Host"), req.Host)
	resp, err := e.unpooled.RoundTrip(req)
	if err != nil {
		return e.probe(ctx) // it fails after a timeout, but not for a handler that only hangs up on a HEAD
	}
	defer resp.Body.Close()
	if unavailable(resp.StatusCode) {
		return fmt.Errorf("HTTP %d", resp.StatusCode)
	}
	return nil
}

// check sends n HEAD requests, and returns how many of them failed. One that succeeds ends the outage.
func (e *endpoint) check(ctx context.Context, n int) (failed int) {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	e.pooled.CloseIdleConnections() // a server with one thread serves no other connection while one is open
	for range n {
		if e.head(ctx) != nil {
			failed++
		}
	}
	if failed < n {
		e.outage.trustHead()
		e.endOutage()
	}
	return failed
}

// endOutage returns the suspects of the outage, or nil if there was none to end.
func (e *endpoint) endOutage() map[string]bool {
	suspects, hadPause := e.outage.end()
	if hadPause {
		e.Log.Info("the application is available again", "host", e.URL.Host)
	}
	return suspects
}

// headCount varies, because with a fixed count a round-robin proxy could send every job to the same broken server.
func headCount() int { return 2 + rand.N(2) }

// releaseIfOutage checks a status that suggests an outage. It returns the release of the job, or nil if the status is its result.
func (e *endpoint) releaseIfOutage(ctx context.Context, a attempt, status int, pause func(error)) (release error) {
	if e.outage.isCulprit(a.ID) {
		return nil
	}
	// A job that is too slow keeps running in the application, and can make the HEAD requests fail itself.
	if timedOut(status) {
		if !a.releasable {
			return nil
		}
		e.rememberUnanswered(a.Message)
	}
	sent := headCount()
	failed := e.check(ctx, sent)
	switch {
	case ctx.Err() != nil:
		return nil
	case failed == 0 && !a.duringOutage:
		return nil
	case failed < sent: // the application has just returned, or only some of its servers are down
		if a.duringOutage || a.DeliveryAttempt <= maxReleasedAttempt {
			return errGiveBack
		}
		return nil
	}

	inTrial, firstPause := e.outage.confirm(a.ID)
	if firstPause {
		e.Log.Warn("the application is unavailable; pausing until it responds", "host", e.URL.Host, "status", status)
	}
	if !inTrial {
		pause(errUnavailable)
	}
	switch {
	case !a.duringOutage: // this job may have crashed the application
		e.rememberUnanswered(a.Message)
		if !a.releasable {
			return nil
		}
	case inTrial:
		return client.Snooze(trialDelay)
	}
	return errGiveBack
}

// completedDuringOutage ends the outage, and finds out whether HEAD requests had only made it seem like one.
func (e *endpoint) completedDuringOutage(ctx context.Context) {
	suspects := e.endOutage()
	if suspects == nil {
		return
	}
	e.check(ctx, headCount())
	if ctx.Err() == nil && e.outage.distrustHead(suspects) {
		e.Log.Warn("the endpoint completes jobs but fails HEAD requests, so it is slow to detect outages; respond to HEAD with 405",
			"host", e.URL.Host)
	}
}

// awaitApplication returns when the application responds, when a trial is due, or when ctx ends.
func (e *endpoint) awaitApplication(ctx context.Context) {
	since := e.outage.start()
	waiting, cancel := context.WithTimeout(ctx, min(max(time.Since(since), minTrialWait), maxTrialWait))
	defer cancel()
	for !since.IsZero() && waiting.Err() == nil {
		select {
		case <-time.After(probeInterval):
			e.check(waiting, 1)
		case <-waiting.Done():
		}
		since = e.outage.start()
	}
	if since.IsZero() {
		select {
		case <-time.After(resumeWait):
		case <-ctx.Done():
		}
	} else if ctx.Err() == nil {
		e.Log.Info("the application still seems unavailable; trying a few jobs", "host", e.URL.Host)
		e.outage.startTrial()
	}
}

func (o *outage) start() time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.since
}

func (o *outage) isCulprit(id string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.culprits[id]
}

// confirm records that a job and its HEAD requests have all failed.
func (o *outage) confirm(id string) (inTrial, firstPause bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.since.IsZero() {
		o.since, o.trialLeft, o.hadTrial = time.Now(), 0, false
		o.suspects = map[string]bool{}
		if o.headUseless { // one error is then no reason to hold up the other jobs
			o.trialLeft = trialJobs
		}
	}
	if len(o.suspects) < maxUnanswered {
		o.suspects[id] = true
	}
	o.trialLeft--
	if o.trialLeft > 0 {
		return true, false
	}
	firstPause = !o.hadPause
	o.hadPause = true
	return false, firstPause
}

func (o *outage) startTrial() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.trialLeft = trialJobs
	if !o.hadTrial && !o.headWorks {
		o.trialLeft = firstTrialJobs
	}
	o.hadTrial = true
}

func (o *outage) end() (suspects map[string]bool, hadPause bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	suspects, hadPause = o.suspects, o.hadPause
	o.since, o.suspects, o.hadPause = time.Time{}, nil, false
	return suspects, hadPause
}

func (o *outage) trustHead() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.headWorks, o.headUseless, o.culprits = true, false, nil
}

// distrustHead makes the suspects culprits, unless a HEAD has ever succeeded. It reports whether it does so for the first time.
func (o *outage) distrustHead(suspects map[string]bool) (first bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.headWorks {
		return false
	}
	if len(o.culprits) < maxUnanswered {
		maps.Copy(suspects, o.culprits)
	}
	first = !o.headUseless
	o.headUseless, o.culprits = true, suspects
	return first
}
