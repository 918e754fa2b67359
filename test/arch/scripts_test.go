//go:build system

package arch

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// sample is a small repository with this project's scripts. Its parent folder holds its caches, and comes first on its PATH.
type sample struct {
	t   *testing.T
	dir string
	env []string
}

func newSample(t *testing.T, files map[string]string) sample {
	t.Helper()
	home := t.TempDir()
	s := sample{t: t, dir: filepath.Join(home, "first")}
	files["go.mod"], files[".gitignore"] = "module sample\ngo 1.26\n", "/bin/\ndist/\n"
	for name, text := range files {
		path := filepath.Join(s.dir, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700)); err != nil {
			t.Fatal(err)
		}
	}
	top, err := filepath.Abs(repositoryRoot)
	if err != nil {
		t.Fatal(err)
	}
	s.env = strings.Split(strings.TrimSpace(s.shell(`for name in GOCACHE GOMODCACHE GOPROXY; do echo "$name=$(go env $name)"; done`)), "\n")
	s.env = append(s.env, "TOP="+top, "HOME="+home, "PATH="+home+":"+os.Getenv("PATH"))
	s.shell(`tar -C "$TOP" -c .ci scripts tools internal/testkit/cputime | tar -x
		git init -q; git config user.name test; git config user.email test@example.com; git add .; git commit -qm first`)
	return s
}

// shell runs a script that must succeed, and returns its output.
func (s sample) shell(script string) string {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "bash", "-ec", script)
	cmd.Dir, cmd.Env = s.dir, s.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

const sampleTest = `package p

import ("embed"; "fmt"; "os"; "os/exec"; "strings"; "testing")

//go:embed static
var static embed.FS
var checks = os.Getenv("RAPID_CHECKS")

func Test(t *testing.T) {
	sql, _ := static.ReadFile("static/routine.sql")
	built, _ := static.ReadFile("static/dist/app.js")
	data, _ := os.ReadFile("testdata/input")
	versions, _ := exec.Command("sh", "-c", "postgres; redis-server").Output()
	if strings.Contains(fmt.Sprintf("%s %s %s %s %s", sql, built, data, versions, checks), "planted") {
		t.Fatal("found the fault")
	}
}`

func TestCachedResultsFollowTheirInputs(t *testing.T) {
	t.Parallel()
	const server = "#!/bin/sh\necho 1\n"
	s := newSample(t, map[string]string{
		"p/p_test.go": sampleTest, "p/static/routine.sql": "", "p/testdata/input": "correct\n", "../postgres": server, "../redis-server": server,
		"deploy/deploy_test.go": "package deploy\nimport \"testing\"\nfunc Test(*testing.T) {}",
	})
	const (
		test = "PACKAGES=./p scripts/gotest.sh default"
		// Go caches no result while an input is less than two seconds old.
		untilCached = "for try in $(seq 30); do " + test + " | grep '(cached)' && exit; done; false"
	)
	s.shell(untilCached)
	for _, command := range []string{
		"NO_CACHE=1 " + test, "TEST_SEED=2 " + test, "QUEENGATE_TEST_POSTGRES=host=db " + test, "PACKAGES=./deploy scripts/gotest.sh default",
	} {
		if out := s.shell(command + ";" + command); strings.Contains(out, "(cached)") {
			t.Errorf("%s used a cached result:\n%s", command, out)
		}
	}
	for _, fault := range []string{
		"echo planted >p/static/routine.sql; trap ': >p/static/routine.sql' EXIT",
		"mkdir p/static/dist; echo planted >p/static/dist/app.js; trap 'rm -r p/static/dist' EXIT",
		"export RAPID_CHECKS=planted",
		"echo echo planted >>~/postgres; trap 'cp ~/redis-server ~/postgres' EXIT",
		"echo echo planted >>~/redis-server; trap 'cp ~/postgres ~/redis-server' EXIT",
		"echo planted >p/testdata/input",
	} {
		if out := s.shell(test + " | grep '(cached)';" + fault + "; ! " + test); !strings.Contains(out, "found the fault") {
			t.Errorf("after %s:\n%s", fault, out)
		}
	}
}

func TestLintResultsFollowTheirFolder(t *testing.T) {
	t.Parallel()
	newSample(t, map[string]string{"web/a.ts": "", "web/package.json": `{"scripts": {"check": "test -f a.ts && ! grep fault *.ts"}}`}).shell(`
		check() { scripts/npm-check.sh web; }
		check; check | grep cached
		for fault in 'echo fault >web/a.ts' 'echo fault >web/new.ts' 'rm web/a.ts'; do
			eval "$fault"
			if check || check; then exit 1; fi
			git stash --include-untracked
		done`)
}

// stepRecorder returns a function that runs a command in a sample, and returns the steps that it ran. The step $FAIL fails,
// and the step $STOP kills a run that was started by the program stoppable.
func stepRecorder(t *testing.T) func(command string) string {
	t.Helper()
	const makefile = `.DEFAULT:
	@echo $@ >>~/ran; [ $@ != "$$STOP" ] || kill -KILL $$RUN; [ $@ != "$$FAIL" ] && [ -n "$$NO_CACHE" ]
`
	s := newSample(t, map[string]string{"Makefile": makefile, "../stoppable": "#!/bin/bash\nRUN=$$ exec \"$@\"\n"})
	return func(command string) string {
		return strings.Join(strings.Fields(s.shell(": >~/ran; { "+command+"; } >~/log 2>&1 || cat ~/log; cat ~/ran")), " ")
	}
}

func TestGateRunsEachStepOnceAndInOrder(t *testing.T) {
	t.Parallel()
	ran := stepRecorder(t)
	const want = "verify/source lint build test/rest test/race-quick test/smoke"
	for _, command := range []string{".ci/run", "! FAIL=test/rest .ci/run", ".ci/run"} {
		if got := ran(command); got != want {
			t.Errorf("%s ran %q, want %q", command, got, want)
		}
	}
}

func TestReleaseCheckBelongsToOneCommit(t *testing.T) {
	t.Parallel()
	ran := stepRecorder(t)
	const passed = `.ci/run release >~/out && grep TEST_SEED=1$ ~/out && grep "Commit $(git rev-parse HEAD) has passed" ~/out`
	steps := len(strings.Fields(shellInCheckout(t, "TEST_SEED= DRY_RUN=1 .ci/run release")))
	for _, step := range []struct {
		command string
		want    int
	}{
		{"! TEST_SEED=7 .ci/run release", 0},
		{"! .ci/run release long", 0},
		{"! FAIL=compat .ci/run release", steps},
		{"! FAIL=lint STOP=build stoppable .ci/run release", 3},
		{"! .ci/run release", steps - 2}, // the failure before the interruption counts
		{"! STOP=build stoppable .ci/run release", 3},
		{passed, steps - 2},
		{passed, 0},
		{"touch README.md; ! .ci/run release", 0},
		{"git add .; git commit -m notes; " + passed, steps},
	} {
		if got := ran(step.command); len(strings.Fields(got)) != step.want {
			t.Errorf("%s ran %q, want %d steps", step.command, got, step.want)
		}
	}
}

func TestFullRunResumes(t *testing.T) {
	t.Parallel()
	ran := stepRecorder(t)
	for _, step := range []struct{ command, want string }{
		{"! FAIL=fuzz .ci/run all long", "test/long fuzz"},
		{"! STOP=fuzz stoppable .ci/run all long", "test/long fuzz"},
		{".ci/run all long", "fuzz"},
		{".ci/run all long celery", "test/celery"},
		{".ci/run fuzz", "fuzz"},
		{"TEST_SEED=7 .ci/run all celery", "test/celery"},
		{"touch changed; .ci/run all celery long-race", "test/celery test/long-race"},
		{"rm changed; ARGS=-short .ci/run all long-race", "test/long-race"},
		{".ci/run all celery long-race", "test/long-race"},
		{"git commit --allow-empty -m second; .ci/run all celery", "test/celery"},
	} {
		if got := ran(step.command); got != step.want {
			t.Errorf("%s ran %q, want %q", step.command, got, step.want)
		}
	}
	if got := ran(".ci/run all"); strings.Contains(got, "celery") || !strings.Contains(got, "test/race ") {
		t.Errorf("the rest of the full run was %q", got)
	}
	if got := ran(".ci/run all celery"); got != "test/celery" {
		t.Errorf("after a complete run, the next one ran %q", got)
	}
}
