//go:build system

package main

import (
	"syscall"
	"testing"
)

func TestWorkLosesNoOutputToASlowReader(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t)
	w.push("a")
	// The lines overflow the reader's pipe, and the rest fits into the command's.
	w.start("sh", "-c", `"$0" work jobs -- sh -c 'seq 22000; touch exited' | { until [ -e exited ]; do sleep 0.02; done; sleep 2; `+
		`cat > lines; }`, queenctlPath(t))
	w.awaitFile("lines", "21999\n22000\n")
}

func TestWorkLeavesTheBackgroundProcessOfACompletedJobAlone(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t, "--unordered", "--retry-limit", "0")
	w.push("a")
	// The child keeps standard error open.
	p := w.workScript(`echo $id >> runs
		(for i in $(seq 1000); do [ -e go ] && break; sleep 0.05; done; echo child >> runs) &`)
	w.awaitFinished(0)
	p.signal(syscall.SIGTERM)
	p.awaitExit(0)
	w.write("go", "")
	if w.awaitFile("runs", "child"); w.read("runs") != "a\nchild\n" {
		t.Errorf("ran %q", w.read("runs"))
	}
}
