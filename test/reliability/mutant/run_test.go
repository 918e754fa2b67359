package mutant

import (
	"context"
	"os"
	"os/exec"
	"testing"
	"testing/fstest"
)

func TestTry(t *testing.T) {
	t.Parallel()
	const pkg, file = "./cmd/queengate", "cmd/queengate/main.go"
	l := Lab{Root: t.TempDir(), Work: t.TempDir()}
	// The program prints the name of the rule that fails.
	l.Rel = func(ctx context.Context, binary string, _ []string) (failed, unjudged []string, err error) {
		out, err := exec.CommandContext(ctx, binary).CombinedOutput()
		return []string{string(out)}, nil, err
	}
	if err := os.CopyFS(l.Root, fstest.MapFS{
		"go.mod": {Data: []byte("module product")},
		file:     {Data: []byte(`package main; const rule = "none"; func main() { print(rule) }`)},
		"cmd/queengate/main_test.go": {Data: []byte(`package main; import "testing"
			func TestStrict(t *testing.T) { t.Run("rule", func(t *testing.T) { if rule != "none" { t.Fail() } }) }
			func TestPasses(t *testing.T) {}
			func TestFails(t *testing.T) { t.Fail() }`)},
	}); err != nil {
		t.Fatal(err)
	}
	bug := []Edit{{file, "none", "D0"}, {file, "D0", "D1"}}
	for want, mutants := range map[Outcome][]Mutant{
		Killed: {
			{"by a test", bug, test(pkg, "TestStrict")},
			{"by a run", bug, Kill{Rule: "D1"}},
			{"by both", bug, Kill{Rule: "D1"}.andTest(pkg, "TestStrict")},
		},
		Survived: {
			{"the test misses it", bug, Kill{Rule: "D1"}.andTest(pkg, "TestPasses")},
			{"the run misses it", bug, Kill{Rule: "D2"}.andTest(pkg, "TestStrict")},
		},
		Broken: {
			{"no such test", bug, test(pkg, "TestMissing")},
			{"no such subtest", bug, test(pkg, "TestStrict/missing")},
			{"the test always fails", bug, test(pkg, "TestFails")},
			{"compile error", edit(file, "const", "?"), test(pkg, "TestStrict")},
		},
	} {
		for _, m := range mutants {
			if got, err := l.Try(t.Context(), &m); got != want {
				t.Errorf("%s: got %s (%v), want %s", m.Name, got, err, want)
			}
		}
	}
}
