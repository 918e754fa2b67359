// Package testkit holds helpers for tests. Its subpackages start the servers that tests need.
package testkit

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Patience bounds a wait for something that must happen. It is long enough for a busy machine, but shorter than the servers'
// default timeouts of 30 seconds, so that none of them can end a wait in place of the expected event.
const Patience = 28 * time.Second

// Eventually calls ok until it returns true, and fails the test if that takes longer than within. Use it only where no event
// can be awaited, such as for the work of another process. what completes the sentence "timed out waiting for …".
func Eventually(t testing.TB, within time.Duration, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(within)
	for pause := time.Millisecond; !ok(); pause = min(2*pause, 20*time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting for %s", within, what)
		}
		time.Sleep(pause)
	}
}

// Retry calls try until it succeeds, or returns its last error after about Patience. It waits in real time, also inside a
// synctest bubble.
func Retry(try func() error) (err error) {
	const pause = 5 * time.Millisecond
	for range Patience / pause {
		if err = try(); err == nil {
			break
		}
		timeout := unix.NsecToTimeval(int64(pause))
		_, _ = unix.Select(0, nil, nil, nil, &timeout) // an interrupted pause does no harm
	}
	return err
}
