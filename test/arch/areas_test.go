//go:build system

package arch

import (
	"strings"
	"testing"
)

func TestEverySystemTestBelongsToAnArea(t *testing.T) {
	t.Parallel()
	selected := shellInCheckout(t, `AREAS=$(grep -o '^[a-z]\+' test/areas.txt) DRY_RUN=1 scripts/test-changed.sh`)
	for file := range strings.Lines(shellInCheckout(t, "LIST_FILES=1 scripts/gotest.sh system")) {
		name := strings.TrimSpace(strings.TrimPrefix(file, checkout(t)+"/"))
		if !strings.Contains(selected, file) && strings.Contains(readFile(t, name), "\nfunc Test") {
			t.Errorf("add %s to the tests of an area in test/areas.txt", name)
		}
	}
}

func TestAChangeSelectsTheTestsOfItsAreas(t *testing.T) {
	t.Parallel()
	systemTest := func(name string) string {
		return "//go:build system\n\npackage e2e\nimport \"testing\"\nfunc Test" + name + "(t *testing.T) { t.Log(\"ran " + name + "\") }\n"
	}
	s := newSample(t, map[string]string{
		"test/areas.txt":             readFile(t, "test/areas.txt"),
		"test/e2e/acme_test.go":      systemTest("ACME"),
		"test/e2e/login_sso_test.go": systemTest("Login"),
		"Makefile":                   "test/system-go:\n\t@TEST_REPORTS=$$HOME scripts/gotest.sh system\n.DEFAULT:\n\t@echo ran $@\n",
	})
	for change, want := range map[string]string{
		"tls/manager.go":             "ACME",
		"controlplane/login/sso.go":  "Login test/system-browser",
		"migrations/broker/next.sql": "compat rel-ci",
		"test/e2e/acme_more_test.go": "ACME",
		"tls/manager_test.go":        "",
		"docs/design/quotas.md":      "",
		"wire/push.go":               "ACME Login compat rel-ci rel-test test/system-browser", // shared code
	} {
		got := s.shell(`git clean -qfd; rm -f ~/*.json; mkdir -p $(dirname ` + change + `); echo 'package e2e' >` + change + `
			SINCE=HEAD scripts/test-changed.sh >~/log
			grep -ohP 'ran \K[\w/-]+' ~/log ~/*.json 2>/dev/null | LC_ALL=C sort | xargs`)
		if got != want+"\n" {
			t.Errorf("a change of %s ran %q, want %q", change, got, want)
		}
	}
	for _, mistake := range []string{"SINCE=HEAD", "SINCE=unknown", "AREAS=unknown"} {
		s.shell("git clean -qfd; ! " + mistake + " scripts/test-changed.sh")
	}
}
