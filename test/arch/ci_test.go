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
	cmd.Env = append(os.Environ(), "PWD="+cmd.Dir, "PACKAGES=", "ARGS=", "MAKEFLAGS=", "PROGRESS_SECONDS=3600")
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
	commands := strings.ReplaceAll(shell("make --dry-run $(DRY_RUN=1 .ci/run all)"), "scripts/compat.sh", readFile(t, "scripts/compat.sh"))
	commands = regexp.MustCompile(`scripts/with-postgres\.sh \d+`).ReplaceAllString(commands, "") // listing files needs no server
	var selected string
	for _, call := range regexp.MustCompile(`(?m)^[^#\n]*scripts/gotest\.sh .*`).FindAllString(commands, -1) {
		if regexp.MustCompile(` -(run|skip|short)\b`).MatchString(call) {
			t.Errorf("CI must select tests by their build tags only: %s", call)
		}
		selected += shell(call)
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

func TestReleaseCheckAndSearchesSplitTheFullRun(t *testing.T) {
	t.Parallel()
	steps := func(mode string) []string {
		return strings.Fields(shellInCheckout(t, "TEST_SEED= DRY_RUN=1 .ci/run "+mode))
	}
	release := steps("release")
	for _, step := range append(steps(""), "test/long", "test/postgres18", "rel", "rel-jobs", "rel-gateway", "rel-kafka") {
		if !slices.Contains(release, strings.TrimSuffix(step, "/quick")) {
			t.Errorf("the release check lacks %s", step)
		}
	}
	// The release check keeps test/race-quick, because test/race is a search.
	want := append(steps("all"), "test/race-quick")
	got := append(steps("searches"), release...)
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the release check and the searches run %v, want each of %v once", got, want)
	}
}
