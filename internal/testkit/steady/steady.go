// Package steady keeps requests arriving while a test ends a fault.
package steady

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

const (
	pause             = 5 * time.Millisecond // between two requests
	successesToFinish = 3
)

// Load repeats a request in one goroutine. Only the test's goroutine may call its methods.
type Load struct {
	t    testing.TB
	stop func()

	mu                sync.Mutex // held during a request
	succeeded, failed int
	streak            int // successes in a row
	lastErr           error
}

// Start sends request once, and then repeats it in the background until Finish or the end of the test.
func Start(t testing.TB, request func() error) *Load {
	l := &Load{t: t}
	l.send(request)
	ctx, cancel := context.WithCancel(t.Context())
	var sender sync.WaitGroup
	sender.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(pause) {
			l.send(request)
		}
	})
	l.stop = func() { cancel(); sender.Wait() }
	t.Cleanup(func() {
		if l.stop(); t.Failed() {
			t.Logf("load: %d requests succeeded and %d failed; last error: %v", l.succeeded, l.failed, l.lastErr)
		}
	})
	return l
}

// StartFailing is Start for a fault that must make the first request fail.
func StartFailing(t testing.TB, request func() error) *Load {
	t.Helper()
	if request() == nil {
		t.Fatal("a request succeeded during the fault")
	}
	return Start(t, request)
}

func (l *Load) send(request func() error) {
	l.Between(func() {
		if err := request(); err != nil {
			l.failed, l.streak, l.lastErr = l.failed+1, 0, err
		} else {
			l.succeeded, l.streak = l.succeeded+1, l.streak+1
		}
	})
}

// Between calls f between two requests, so f may use the same variables as they do.
func (l *Load) Between(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// Finish waits until several new requests in a row have succeeded, and stops the load. It returns the totals since Start.
func (l *Load) Finish() (succeeded, failed int) {
	l.t.Helper()
	l.Between(func() { l.streak = 0 })
	testkit.Eventually(l.t, testkit.Patience, "the load to succeed", func() (ok bool) {
		l.Between(func() { ok = l.streak >= successesToFinish })
		return ok
	})
	l.stop()
	return l.succeeded, l.failed
}

// FinishWithoutFailures is Finish for a fault that no request may notice. It returns the number of requests.
func (l *Load) FinishWithoutFailures() int {
	l.t.Helper()
	succeeded, failed := l.Finish()
	if failed > 0 {
		l.t.Errorf("%d requests failed, want none", failed)
	}
	return succeeded
}
