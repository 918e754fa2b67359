package arch

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// cacheableSubprocesses says why the results of these packages may be cached, although their default tests start programs.
var cacheableSubprocesses = map[string]string{
	"broker/store":            "only make baseline runs pg_dump, and the test opens the sources that go list names",
	"client":                  "go list reads imports that the test binary contains",
	"cmd/queenctl":            "the test binary runs itself, and sh runs scripts that the tests write",
	"internal/pg/embedpg":     "sleep reads no file",
	"internal/pg":             "the test binary runs itself",
	"dashboard/sdkfiles":      "the test writes the program that it builds",
	"internal/testkit/pgtest": "the test binary runs itself",
	"plans":                   "the test binary runs itself",
}

func TestCachedTestsHideNoInputInASubprocess(t *testing.T) {
	t.Parallel()
	_, rest, _ := strings.Cut(readFile(t, "scripts/testcache.sh"), "\nuncached='")
	pattern, _, _ := strings.Cut(rest, "'")
	uncached := regexp.MustCompile(pattern)
	for _, p := range list(t) {
		needsReason := slices.Contains(slices.Concat(p.TestImports, p.XTestImports), "os/exec") && !uncached.MatchString(p.short())
		switch _, listed := cacheableSubprocesses[p.short()]; {
		case needsReason && !listed:
			t.Errorf("the tests of %s start programs: list it in scripts/testcache.sh if those read the tree, or else in cacheableSubprocesses", p.short())
		case listed && !needsReason:
			t.Errorf("remove %s from cacheableSubprocesses", p.short())
		}
	}
}

func TestCacheKeyCoversEveryPostgresFolder(t *testing.T) {
	t.Parallel()
	folders := regexp.MustCompile(`(?m)^\t"(/[^"]+)",`).FindAllStringSubmatch(readFile(t, "internal/pg/embedpg/binaries.go"), -1)
	if len(folders) == 0 {
		t.Fatal("found no folder in internal/pg/embedpg")
	}
	for _, folder := range folders {
		if !strings.Contains(readFile(t, "scripts/testcache.sh"), folder[1]) {
			t.Errorf("add %s to machine_key in scripts/testcache.sh", folder[1])
		}
	}
}
