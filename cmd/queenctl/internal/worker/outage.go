package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

	// maxUnprovenOutage keeps a job from blocking its partition for ever, if its handler rejects both that job and every HEAD.
	// It does not apply with --expect.
	maxUnprovenOutage = 5 * time.Minute
)

var errUnavailable = errors.New("the application is unavailable")

// outage is what the worker knows about the application behind a proxy.
type outage struct {
	mu        sync.Mutex
	since     time.Time // zero unless the application seems to be down
	trialLeft int       // errors until the worker pauses again
	hadTrial  bool

	headWorks   bool // a HEAD has reached the application
	headUseless bool // none has, although the application completes jobs
}

// unavailable reports whether proxies use a status for an application that they cannot reach. CDNs use 520 to 530.
func unavailable(status int) bool {
	return status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout || status >= 520 && status <= 530
}

// timedOut reports whether a proxy uses a status for an application that has not responded in time.
func timedOut(status int) bool { return status == http.StatusGatewayTimeout || status == 524 }

// suggestsOutage reports whether a job's response needs a check.
func (e *endpoint) suggestsOutage(resp *http.Response) bool {
	_, postponed := retryAfter(resp)
	// Only Node's own server sends this pair. It exits if a handler throws, as one that expects only jobs may for a HEAD.
	fromNode := resp.Header.Get("Keep-Alive") != "" && resp.Header.Get("Server") == ""
	if postponed || fromNode && e.Expect == 0 {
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

// endOutage reports whether there was an outage to end.
func (e *endpoint) endOutage() bool {
	ended := e.outage.end()
	if ended {
		e.Log.Info("the application is available again", "host", e.URL.Host)
	}
	return ended
}

// headCount varies, because with a fixed count a round-robin proxy could send every job to the same broken server.
func headCount() int { return 2 + rand.N(2) }

// releaseIfOutage checks a status that suggests an outage. It returns the release of the job, or nil if the status is its result.
func (e *endpoint) releaseIfOutage(ctx context.Context, a attempt, status int, pause func(error)) (release error) {
	if _, headUseless := e.outage.state(); headUseless {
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

	began, inTrial, unproven := e.outage.confirm()
	if began {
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
	case e.Expect == 0 && unproven > maxUnprovenOutage:
		return nil
	case inTrial:
		return client.Snooze(trialDelay)
	}
	return errGiveBack
}

// completedDuringOutage ends the outage, and finds out whether HEAD requests had only made it seem like one.
func (e *endpoint) completedDuringOutage(ctx context.Context) {
	if !e.endOutage() {
		return
	}
	e.check(ctx, headCount())
	if ctx.Err() == nil && e.outage.distrustHead() {
		e.Log.Warn("the endpoint completes jobs but fails HEAD requests, so an outage will use up retries; respond to HEAD with 405",
			"host", e.URL.Host)
	}
}

// awaitApplication returns when the application responds, when a trial is due, or when ctx ends.
func (e *endpoint) awaitApplication(ctx context.Context) {
	since, _ := e.outage.state()
	waiting, cancel := context.WithTimeout(ctx, min(max(time.Since(since), minTrialWait), maxTrialWait))
	defer cancel()
	for !since.IsZero() && waiting.Err() == nil {
		select {
		case <-time.After(probeInterval):
			e.check(waiting, 1)
		case <-waiting.Done():
		}
		since, _ = e.outage.state()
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

func (o *outage) state() (since time.Time, headUseless bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.since, o.headUseless
}

// confirm records that a job and its HEAD requests have all failed. unproven is the length of the outage, unless HEAD is known to work.
func (o *outage) confirm() (began, inTrial bool, unproven time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	began = o.since.IsZero()
	if began {
		o.since, o.trialLeft, o.hadTrial = time.Now(), 0, false
	}
	if !o.headWorks {
		unproven = time.Since(o.since)
	}
	o.trialLeft--
	return began, o.trialLeft > 0, unproven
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

func (o *outage) end() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	ended := !o.since.IsZero()
	o.since = time.Time{}
	return ended
}

func (o *outage) trustHead() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.headWorks, o.headUseless = true, false
}

// distrustHead stops the HEAD requests unless one has ever succeeded, and reports whether this call has stopped them.
func (o *outage) distrustHead() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.headWorks || o.headUseless {
		return false
	}
	o.headUseless = true
	return true
}
