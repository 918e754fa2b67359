package mutant

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Lab runs mutants without changing the product's source.
type Lab struct {
	Root string // the product's source
	Work string // an empty folder for edited files, binaries and runs
	// Rel runs `rel run` with a binary and arguments, in a folder of runs, and returns the rules that failed, and those that
	// could not be judged.
	Rel func(ctx context.Context, binary string, args []string) (failed, unjudged []string, err error)
	Out io.Writer // what killers print

	binaries map[string]string // test binaries without a mutant, by package
	passed   map[string]bool   // tests that passed without a mutant
}

// Outcome is what became of a mutant.
type Outcome string

// The outcomes. Only Killed is good.
const (
	Killed   Outcome = "killed"
	Survived Outcome = "SURVIVED"
	Broken   Outcome = "BROKEN" // the edit does not apply or compile, the killer is red by itself, or a busy machine kept it from judging
)

// testTime bounds one killer.
const testTime = 4 * time.Minute

// Try runs the test and the reliability run that m names. The mutant is killed only if each of them catches it.
func (l *Lab) Try(ctx context.Context, m *Mutant) (Outcome, error) {
	overlay, err := l.writeOverlay(m.Edits)
	if err != nil {
		return Broken, err
	}
	if m.Kill.Package != "" {
		if outcome, err := l.tryTest(ctx, m.Kill, overlay); outcome != Killed || m.Kill.Rule == "" {
			return outcome, err
		}
	}
	return l.tryRun(ctx, m.Kill, overlay)
}

func (l *Lab) tryTest(ctx context.Context, k Kill, overlay string) (Outcome, error) {
	if err := l.control(ctx, k); err != nil {
		return Broken, fmt.Errorf("without the mutant: %w", err)
	}
	binary := filepath.Join(l.Work, "mutant.test")
	if err := l.compileTest(ctx, k.Package, binary, overlay); err != nil {
		return Broken, err
	}
	err := l.test(ctx, k, binary)
	if err == nil {
		return Survived, fmt.Errorf("want %s to fail, but it passed", k.Test)
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() && ctx.Err() == nil {
		return Killed, nil
	}
	return Broken, cmp.Or(ctx.Err(), err)
}

func (l *Lab) tryRun(ctx context.Context, k Kill, overlay string) (Outcome, error) {
	binary := filepath.Join(l.Work, "queengate")
	if err := l.command(ctx, "go", "build", "-overlay="+overlay, "-o", binary, "./cmd/queengate"); err != nil {
		return Broken, err
	}
	failed, unjudged, err := l.Rel(ctx, binary, k.Run)
	switch {
	case err != nil:
		return Broken, err
	case slices.Contains(failed, k.Rule):
		return Killed, nil
	case slices.Contains(unjudged, k.Rule):
		return Broken, fmt.Errorf("%s could not be judged", k.Rule)
	}
	return Survived, fmt.Errorf("want %s to fail, failed were %v", k.Rule, failed)
}

// writeOverlay writes edited copies of the files to l.Work, and returns the file to pass to go build -overlay.
func (l *Lab) writeOverlay(edits []Edit) (string, error) {
	copies := map[string]string{}
	for i, e := range edits {
		b, err := os.ReadFile(cmp.Or(copies[e.File], filepath.Join(l.Root, e.File)))
		if err != nil {
			return "", err
		}
		changed, err := e.Apply(string(b))
		if err != nil {
			return "", err
		}
		copies[e.File] = filepath.Join(l.Work, fmt.Sprint("edit-", i))
		if err := os.WriteFile(copies[e.File], []byte(changed), 0o644); err != nil {
			return "", err
		}
	}
	b, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return "", err
	}
	path := filepath.Join(l.Work, "overlay.json")
	return path, os.WriteFile(path, b, 0o644)
}

// Apply makes the edit in the text of its file.
func (e *Edit) Apply(text string) (string, error) {
	if n := strings.Count(text, e.Old); n != 1 {
		return "", fmt.Errorf("%s has %d places that read %q, want one", e.File, n, e.Old)
	}
	return strings.Replace(text, e.Old, e.New, 1), nil
}

// control checks that a test passes without any mutant.
func (l *Lab) control(ctx context.Context, k Kill) error {
	if l.binaries == nil {
		l.binaries, l.passed = map[string]string{}, map[string]bool{}
	}
	key := k.Package + " " + k.Test
	if l.passed[key] {
		return nil
	}
	if l.binaries[k.Package] == "" {
		binary := filepath.Join(l.Work, fmt.Sprintf("control-%d.test", len(l.binaries)))
		if err := l.compileTest(ctx, k.Package, binary, ""); err != nil {
			return err
		}
		l.binaries[k.Package] = binary
	}
	err := l.test(ctx, k, l.binaries[k.Package])
	l.passed[key] = err == nil
	return err
}

// compileTest builds the default group of pkg. It does not optimize pkg itself, because compiling takes longer than the test.
func (l *Lab) compileTest(ctx context.Context, pkg, binary, overlay string) error {
	return l.command(ctx, "go", "test", "-c", "-vet=off", "-ldflags=-s", "-gcflags=-N -l -dwarf=false", "-overlay="+overlay, "-o", binary, pkg)
}

// test runs the tests of k with a PostgreSQL and Redis of their own, unless the environment names some.
func (l *Lab) test(ctx context.Context, k Kill, binary string) error {
	cmd := exec.CommandContext(ctx, binary, "-test.failfast", "-test.timeout", testTime.String(), "-test.run", k.Test)
	cmd.Dir = filepath.Join(l.Root, k.Package)
	// By default, a failed property test minimizes its input and saves it in the source tree.
	cmd.Env = append(cmd.Environ(), "RAPID_NOFAILFILE=true", "RAPID_SHRINKTIME=0s")
	out, err := cmd.CombinedOutput()
	if l.Out != nil {
		fmt.Fprintf(l.Out, "%s", out)
	}
	switch {
	case bytes.Contains(out, []byte("panic: test timed out")): // a busy machine could cause this without the mutant
		return fmt.Errorf("test %s %s did not end within %v", k.Package, k.Test, testTime)
	case err != nil:
		return fmt.Errorf("test %s %s: %w", k.Package, k.Test, err)
	case bytes.Contains(out, []byte("testing: warning: no tests to run")):
		return fmt.Errorf("%q matches no default test of %s", k.Test, k.Package)
	}
	return nil
}

func (l *Lab) command(ctx context.Context, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = l.Root, l.Out, l.Out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w", program, strings.Join(args, " "), err)
	}
	return nil
}
