package worker

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

var errWrongSuccess = errors.New("since 0.11.0, only 204 completes a job by default")

// result reads the whole response, because an application may send its status before it has finished the job.
func (e *endpoint) result(resp *http.Response) error {
	defer resp.Body.Close()
	start, err := io.ReadAll(io.LimitReader(resp.Body, maxOutput))
	if err == nil {
		_, err = io.Copy(io.Discard, resp.Body)
	}
	code := resp.StatusCode
	status := fmt.Errorf("HTTP %d", code)
	delay, postponed := retryAfter(resp)
	e.warnOfBusyEndpoint(postponed)
	switch {
	case code/100 == 2 && code != e.Expect:
		status = fmt.Errorf("%w instead of the expected %d", status, e.Expect)
	case code/100 == 2 && err != nil:
		status = fmt.Errorf("%w, but the response is incomplete: %w", status, err)
	case code/100 == 2:
		return nil
	case code/100 == 3:
		status = withRedirectTarget(status, resp)
	case code == http.StatusUnprocessableEntity:
		return client.AsRejected(failure(status, start))
	case postponed:
		return client.Snooze(delay)
	}
	return failure(status, start)
}

// warnOfBusyEndpoint only warns, because a worker that slowed down would let postponed jobs hold up the others.
func (e *endpoint) warnOfBusyEndpoint(postponed bool) {
	const inARow = 100
	if !postponed {
		e.postponements.Store(0)
		return
	}
	if e.postponements.Add(1) < inARow {
		return
	}
	e.busyWarning.Do(func() {
		e.Log.Warn("the endpoint keeps postponing jobs, which uses the plan's request rate; "+
			"give the queue a rate limit, or send a longer Retry-After", "host", e.URL.Host)
	})
}

// checkSuccessStatus returns the error that ends the worker if the endpoint seems to report success with another status.
// Going on would run every job once for each retry, and then give it up.
func (e *endpoint) checkSuccessStatus(status int) error {
	if status == e.Expect {
		e.statusAgreed.Store(true)
	}
	if status/100 != 2 || e.statusAgreed.Load() {
		return nil
	}
	return fmt.Errorf("the endpoint responded with %d, but %w. The job stays in the queue. "+
		"Check that --post names your handler, and let it respond with 204 or pass --expect %[1]d", status, errWrongSuccess)
}

// withRedirectTarget leaves out the parts of the address that can hold credentials.
func withRedirectTarget(status error, resp *http.Response) error {
	target, err := resp.Location()
	if err != nil {
		return status
	}
	target.User, target.RawQuery, target.Fragment = nil, "", ""
	return fmt.Errorf("%w to %.200s", status, target)
}

// retryAfter returns the delay of a response that postpones its job. The header holds seconds or a date.
func retryAfter(resp *http.Response) (time.Duration, bool) {
	if resp.StatusCode != http.StatusTooManyRequests && resp.StatusCode != http.StatusServiceUnavailable {
		return 0, false
	}
	text := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 {
		return time.Duration(min(seconds, wire.MaxRetryDelay.Seconds()) * float64(time.Second)), true
	}
	at, err := http.ParseTime(text)
	return time.Until(at), err == nil
}
