package main

import (
	"regexp"
	"testing"
)

// ignoredInput matches the warnings that no command may cause.
var ignoredInput = regexp.MustCompile(`Warning: (.* (is|are) (ignored|read as)|no target)`)

func TestWarningsGoToStandardError(t *testing.T) {
	t.Parallel()
	const want = "Warning: retryBackoffMaxMs has no effect without retryBackoffMs"
	stdout, stderr, status := newCLI(t).run("queues", "configure", "mail", "--retry-backoff-max", "1m")
	if status != 0 || !contains(stderr, want+" (see http") || !contains(stderr, "/docs/reference/warnings)") || contains(stdout, "Warning") {
		t.Errorf("got status %d, stdout %q and stderr %q; want 0, and %q on stderr only", status, stdout, stderr, want)
	}
}

func TestErrorsLinkToTheManual(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	c.fails("/docs/reference/errors#unauthorized)", "queues", "list", "--key", "qk_wrong")
	c.fails("/docs/reference/errors#not_found)", "clusters", "get", "no-such-cluster")
}
