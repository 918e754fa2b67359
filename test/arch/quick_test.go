//go:build system

package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// defaultTest is a top-level test, fuzz target or example of the default group.
type defaultTest struct {
	dir, name string
	slow      bool // -short skips it
	property  bool // with -short, rapid draws fewer cases
}

var (
	testName      = regexp.MustCompile(`^(Test|Fuzz|Example)`)
	skipsIfShort  = regexp.MustCompile(`^\{\n(\tt\.Parallel\(\)\n)?\ttestkit\.SkipIfShort\(t\)`)
	checksCases   = regexp.MustCompile(`\brapid\.(Make)?Check\b`)
	dependsOnFlag = regexp.MustCompile(`\.SkipIfShort\b|\.Short\(\)|"test\.short"`)
)

// defaultTests parses the files of the default group. It reports every use of -short that gotest.sh would not find.
func defaultTests(t *testing.T) (tests []defaultTest) {
	t.Helper()
	const bothModules = "export LIST_FILES=1; scripts/gotest.sh default && cd test/reliability && ../../scripts/gotest.sh default"
	files := strings.Split(shellInCheckout(t, bothModules), "\n")
	for _, name := range sourceFiles(t) {
		if path.Ext(name) != ".go" || name == "internal/testkit/short.go" {
			continue
		}
		text, absolute := readFile(t, name), filepath.Join(checkout(t), name)
		isDefault := slices.Contains(files, absolute)
		if !isDefault && strings.HasSuffix(name, "_test.go") {
			continue // no other group runs with -short
		}
		if !isDefault && !strings.Contains(text, `"testing"`) && !strings.Contains(text, `rapid"`) {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			source := text[decl.Pos()-1 : decl.End()-1]
			if f, ok := decl.(*ast.FuncDecl); ok && isDefault && f.Recv == nil && testName.MatchString(f.Name.Name) && f.Name.Name != "TestMain" {
				body := text[f.Body.Pos()-1 : f.End()-1]
				tests = append(tests, defaultTest{filepath.Dir(absolute), f.Name.Name, skipsIfShort.MatchString(body), checksCases.MatchString(body)})
				source = checksCases.ReplaceAllString(skipsIfShort.ReplaceAllString(body, ""), "")
			}
			if use := dependsOnFlag.FindString(source); use != "" {
				t.Errorf("%s uses %s: only testkit.SkipIfShort(t) in the first line of a top-level test may depend on -short", name, use)
			}
			if checksCases.MatchString(source) {
				t.Errorf("%s: call rapid.Check in the top-level test, so that make test/rest repeats it with all cases", name)
			}
		}
	}
	return tests
}

// TestGateRunsEveryDefaultTestOnce applies the arguments of each go test in the gate to each test of the default group.
func TestGateRunsEveryDefaultTestOnce(t *testing.T) {
	t.Parallel()
	type run struct {
		args  []string
		names *regexp.Regexp
	}
	var runs []run
	commands := shellInCheckout(t, "make --dry-run $(DRY_RUN=1 .ci/run)")
	for _, call := range regexp.MustCompile(`(?m)^.*scripts/gotest\.sh (default|quick|rest)\b.*`).FindAllString(commands, -1) {
		if strings.Contains(call, " -race") {
			continue
		}
		// Without cached results, the script names packages by their folders in this checkout.
		for line := range strings.Lines(shellInCheckout(t, "export LIST_RUNS=1 TEST_FULL=1; "+call)) {
			args, pattern := strings.Fields(line), ""
			if i := slices.Index(args, "-run"); i >= 0 {
				pattern = args[i+1]
			}
			runs = append(runs, run{args, regexp.MustCompile(pattern)})
		}
	}
	tests := defaultTests(t)
	if len(tests) < 2000 {
		t.Fatalf("found only %d tests", len(tests))
	}
	for _, test := range tests {
		complete := 0
		for _, r := range runs {
			shortened := slices.Contains(r.args, "-short") && (test.slow || test.property)
			if slices.Contains(r.args, test.dir) && r.names.MatchString(test.name) && !shortened {
				complete++
			}
		}
		switch {
		case complete == 0:
			t.Errorf("the gate does not run %s of %s in full", test.name, test.dir)
		case complete > 1:
			t.Errorf("the gate runs %s of %s %d times; rename it if a slow test of another package has the same name", test.name, test.dir, complete)
		}
	}
}

func TestQuickTestsEndWithOneTotal(t *testing.T) {
	t.Parallel()
	_, uncached, _ := strings.Cut(readFile(t, "scripts/testcache.sh"), "\nuncached='^")
	uncached, _, _ = strings.Cut(uncached, "'")
	pattern := regexp.MustCompile("^" + regexp.QuoteMeta(checkout(t)) + "/" + uncached)
	for file := range strings.Lines(shellInCheckout(t, "LIST_FILES=1 scripts/gotest.sh quick")) {
		if dir := filepath.Dir(file); pattern.MatchString(dir) {
			t.Fatalf("remove %s from scripts/quick-packages.txt: a package that is never cached has a total of its own", dir)
		}
	}
}

func TestQuickTestsAndTheRestAddUp(t *testing.T) {
	t.Parallel()
	const header = "package p\nimport (\"os\"; \"testing\"; \"sample/testkit\")\nvar _ = testkit.SkipIfShort\n"
	test := func(name, first string) string {
		return "func Test" + name + "(t *testing.T) {\n\t" + first + "\n\tos.WriteFile(os.Getenv(\"HOME\")+\"/ran-" + name + "\", nil, 0o600)\n}\n"
	}
	s := newSample(t, map[string]string{
		"testkit/short.go":   readFile(t, "internal/testkit/short.go"),
		"listed/p_test.go":   header + test("Quick", "") + test("Slow", "testkit.SkipIfShort(t)"),
		"unlisted/p_test.go": header + test("New", `if os.Getenv("FAIL") != "" { defer t.Fail() }`),
	})
	s.shell("echo ./listed >scripts/quick-packages.txt")
	for _, step := range []struct{ command, want string }{
		{"scripts/gotest.sh quick", "ran-Quick"},
		{"scripts/gotest.sh rest", "ran-New ran-Slow"},
		{"! FAIL=1 scripts/gotest.sh rest -count=1", "ran-New ran-Slow"},
		{"PACKAGES=./listed scripts/gotest.sh rest -count=1", "ran-Slow"},
	} {
		if got := s.shell("{ " + step.command + "; } >~/log 2>&1 || cat ~/log; cd; echo ran-*; rm ran-*"); got != step.want+"\n" {
			t.Errorf("%s: got %q, want %q", step.command, got, step.want)
		}
	}
}

func TestProgressFillsASilence(t *testing.T) {
	t.Parallel()
	// The command stays silent, in the middle of a line, until the script has reported on it.
	out := shellInCheckout(t, `log=`+t.TempDir()+`/log
		PROGRESS_SECONDS=0.1 scripts/progress.sh compiling sh -c "printf DO; until grep -q Still $log; do sleep 0.05; done; echo NE >&2; exit 3" >$log
		echo "status $?"; cat $log`)
	if !regexp.MustCompile(`^status 3\n(Still compiling \(\d+ s\)\n)+DONE\n`).MatchString(out) {
		t.Errorf("got %q", out)
	}
}
