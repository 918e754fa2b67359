package main

import (
	"context"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/queengate/queengate/test/reliability/check"
)

func TestANightThatWasBrokenOffGoesOn(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), stateFile)
	if done, seed, err := readState(path, 7); err != nil || len(done) != 0 || seed != 7 {
		t.Fatalf("a new night: %v %d %v", done, seed, err)
	}
	cells := matrix(7)
	for i, v := range []check.Verdict{check.Pass, check.Fail} {
		if err := appendState(path, cells[i], v); err != nil {
			t.Fatal(err)
		}
	}
	done, seed, err := readState(path, 99)
	if err != nil || seed != 7 || len(done) != 2 || done[cells[0].name()] != check.Pass || done[cells[1].name()] != check.Fail {
		t.Errorf("the night goes on with %v, seed %d, %v", done, seed, err)
	}
}

func TestResumedNightRerunsOnlyUnjudgedCells(t *testing.T) {
	t.Parallel()
	script := map[uint64][]check.Verdict{ // by seed; other runs pass
		1: {check.Fail, check.Pass},
		2: {check.NotJudged, check.NotJudged},
		3: {check.Unknown, check.Unknown},
		4: {check.Unknown, check.Pass},
	}
	runs := 0
	n := night{state: filepath.Join(t.TempDir(), stateFile), parallel: 1, repeat: 1}
	n.runCell = func(_ context.Context, c cell, _ io.Writer) check.Verdict {
		runs++
		next := append(script[c.Seed], check.Pass)
		script[c.Seed] = next[1:]
		return next[0]
	}
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	expect := func(ctx context.Context, wantCode, wantRuns int, summary string) {
		t.Helper()
		runs = 0
		var out strings.Builder
		code, err := n.run(ctx, 1, &out)
		if err != nil || code != wantCode || runs != wantRuns || !strings.Contains(out.String(), summary) {
			t.Fatalf("exit %d after %d runs (%v), want %d after %d and %q:\n%s", code, runs, err, wantCode, wantRuns, summary, &out)
		}
	}
	expect(interrupted, exitUnknown, 0, ": 0 passed, 0 failed")
	expect(t.Context(), exitFail, len(matrix(1))+4, "1 failed, 1 unknown, 1 not judged")
	expect(interrupted, exitFail, 0, "1 failed, 1 unknown, 1 not judged")
	expect(t.Context(), exitFail, 2, "1 failed, 0 unknown, 0 not judged")
}

func TestNightRunsCellsInParallel(t *testing.T) {
	t.Parallel()
	const parallel = 3
	var started atomic.Int32
	var barrier sync.WaitGroup
	barrier.Add(parallel)
	n := night{state: filepath.Join(t.TempDir(), stateFile), parallel: parallel}
	n.runCell = func(context.Context, cell, io.Writer) check.Verdict {
		if started.Add(1) <= parallel {
			barrier.Done()
		}
		barrier.Wait()
		return check.Pass
	}
	if code, err := n.run(t.Context(), 1, io.Discard); code != exitPass || err != nil || int(started.Load()) != len(matrix(1)) {
		t.Errorf("exit %d after %d runs: %v", code, started.Load(), err)
	}
}

func TestShardsTogetherRunEveryCellOnce(t *testing.T) {
	t.Parallel()
	runs := map[string]int{}
	for shard := 1; shard <= 3; shard++ {
		n := night{state: filepath.Join(t.TempDir(), stateFile), parallel: 1, shard: shard, shards: 3}
		n.runCell = func(_ context.Context, c cell, _ io.Writer) check.Verdict {
			runs[c.name()]++
			return check.NotJudged
		}
		if code, err := n.run(t.Context(), 1, io.Discard); code != exitUnknown || err != nil {
			t.Errorf("shard %d: exit %d, %v", shard, code, err)
		}
	}
	for _, c := range matrix(1) {
		if runs[c.name()] != 1 {
			t.Errorf("%s ran %d times", c.name(), runs[c.name()])
		}
	}
}

func TestCellsOfANightHaveNamesAndSeedsOfTheirOwn(t *testing.T) {
	t.Parallel()
	names, seeds := map[string]bool{}, map[uint64]bool{}
	for _, c := range matrix(1) {
		if names[c.name()] || seeds[c.Seed] {
			t.Errorf("%s with seed %d comes twice", c.name(), c.Seed)
		}
		names[c.name()], seeds[c.Seed] = true, true
	}
}

// What a run prints must make the same run.
func TestTheCommandOfARunMakesItAgain(t *testing.T) {
	t.Parallel()
	var gated []cell
	for _, lanes := range gateRounds() {
		for _, l := range lanes {
			gated = append(gated, l...)
		}
	}
	for _, c := range append(append(matrix(5), gated...), smoke) {
		f := newRunFlags(t.Output())
		if err := f.Parse(c.args()); err != nil {
			t.Fatal(err)
		}
		if got, want := f.cell.command(), c.command(); got != want {
			t.Errorf("%s\nmakes\n%s", want, got)
		}
	}
}
