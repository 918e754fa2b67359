//go:build system

package arch

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// notInCI lists the test files that `.ci/run all` does not run, by the start of their path.
var notInCI = map[string]string{
	"test/deploy/":                 "make test/deploy needs root, containers and a Kubernetes API server",
	"deploy/render_deploy_test.go": "make test/deploy installs Helm",

	"cmd/queenctl/work_dotnet_test.go": "make test/dotnet needs the .NET SDK, which Debian lacks",
}

func checkout(t *testing.T) string {
	t.Helper()
	top, err := filepath.Abs(repositoryRoot)
	if err != nil {
		t.Fatal(err)
	}
	return top
}

// shellInCheckout runs a command that must succeed, without the variables that narrow a run, and returns its output.
func shellInCheckout(t *testing.T, command string) string {
	t.Helper()
	cmd := exec.Command("bash", "-c", command)
	cmd.Dir, cmd.Stderr = checkout(t), os.Stderr
	cmd.Env = append(os.Environ(), "PWD="+cmd.Dir, "PACKAGES=", "FILES=", "ARGS=", "MAKEFLAGS=", "PROGRESS_SECONDS=3600")
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return string(out)
}

// TestCIRunsEveryTestFile asks make for the commands of CI's steps, and each call of gotest.sh among them for its files.
func TestCIRunsEveryTestFile(t *testing.T) {
	t.Parallel()
	top := checkout(t)
	shell := func(command string) string { return shellInCheckout(t, "export LIST_FILES=1; "+command) }
	commands := shell("make --dry-run $(DRY_RUN=1 .ci/run all)")
	// Listing files needs no server and no release.
	commands = regexp.MustCompile(`scripts/with-postgres\.sh \d+`).ReplaceAllString(commands, "")
	commands = regexp.MustCompile(`scripts/compat\.sh( --last)?`).ReplaceAllString(commands, "scripts/gotest.sh")
	var selected string
	for _, call := range regexp.MustCompile(`(?m)^[^#\n]*scripts/gotest\.sh .*`).FindAllString(commands, -1) {
		if regexp.MustCompile(` -(run|skip)\b`).MatchString(call) {
			t.Errorf("CI must select tests by their build tags only: %s", call)
		}
		if !strings.Contains(call, " -short") { // that skips the slow tests of a file
			selected += shell(call)
		}
	}
	for _, name := range sourceFiles(t) {
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}
		excepted := false
		for prefix := range notInCI {
			excepted = excepted || strings.HasPrefix(name, prefix)
		}
		switch runs := strings.Contains(selected, filepath.Join(top, name)+"\n"); {
		case !runs && !excepted:
			t.Errorf("no step of CI runs %s: correct its build tag, or list it in notInCI", name)
		case runs && excepted:
			t.Errorf("CI runs %s: remove it from notInCI", name)
		}
	}
}

func TestReleaseCheckAndFullRunHaveWhatTheGateLacks(t *testing.T) {
	t.Parallel()
	steps := func(mode string) []string {
		return strings.Fields(shellInCheckout(t, "TEST_SEED= DRY_RUN=1 .ci/run "+mode))
	}
	release, all := steps("release"), steps("all")
	beyondTheGate := strings.Fields(`test/race test/system compat rel-test rel-ci test/long test/postgres18
		rel rel-jobs rel-gateway rel-kafka`)
	for _, step := range append(steps(""), beyondTheGate...) {
		if !slices.Contains(release, step) {
			t.Errorf("the release check lacks %s", step)
		}
	}
	for _, step := range release {
		if !slices.Contains(all, step) {
			t.Errorf("the full run lacks %s", step)
		}
	}
}

func TestProgressFillsASilence(t *testing.T) {
	t.Parallel()
	// The command stays silent, in the middle of a line, until the script has reported on it.
	out := shellInCheckout(t, `log=`+t.TempDir()+`/log
		export PROGRESS_SECONDS=0.1
		scripts/progress.sh compiling sh -c "printf DO; until grep -q Still $log; do sleep 0.05; done; echo NE >&2; exit 3" >$log
		echo "status $?"; cat $log`)
	if !regexp.MustCompile(`^status 3\n(Still compiling \(\d+ s\)\n)+DONE\n`).MatchString(out) {
		t.Errorf("got %q", out)
	}
}
