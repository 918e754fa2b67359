//go:build compat

package conformance

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
	"github.com/queengate/queengate/internal/testkit/stack"
)

// acrossReleases are the scenarios that run with an SDK and a server of different releases.
var acrossReleases = []scenario{
	{"jobs", noJobWaitsForAWorker, 0},
	{"order", sharedAcksKeepOrder, 0},
	{"failure", failureInsideBatch, 0},
	{"commit", commitInHandler, 0},
	{"push", pushResponseLost, 0},
}

func TestSDKsOnReleasedServer(t *testing.T) { stack.ForReleases(t, 4, sdksOnReleasedServer) }

func sdksOnReleasedServer(t *testing.T, tree string) {
	server := startServer(t, stack.Options{Binary: filepath.Join(tree, "queengate"), DSN: pgtest.DSN(t)})
	drivers := slices.DeleteFunc(slices.Clone(sdkdriver.Drivers), func(d sdkdriver.Driver) bool { return d.Partial })
	runAcrossReleases(t, drivers, server, append(slices.Clip(acrossReleases), scenario{"shared pushes", sharedPushResponseLost, 0}))
}

func TestReleasedSDKs(t *testing.T) { stack.ForReleases(t, 4, releasedSDKs) }

func releasedSDKs(t *testing.T, tree string) {
	built := t.TempDir()
	project{dir: "../typescript"}.run(t, "node_modules/.bin/tsc", "--project", tree+"/sdk/typescript", "--outDir", built,
		"--noCheck", "--declaration", "false", "--typeRoots", "node_modules/@types")
	if err := os.WriteFile(filepath.Join(built, "package.json"), []byte(`{"type": "module"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	runAcrossReleases(t, []sdkdriver.Driver{
		{Name: "go", Command: []string{"go", "-C", tree, "run", "./sdk/conformance/godriver"}},
		{Name: "node", Command: []string{"node", built + "/test/driver.js"}},
		{Name: "python", Command: []string{"scripts/python.sh", "-B", tree + "/sdk/python/tests/driver.py", "blocking"}},
	}, newServer(t), acrossReleases)
}

func runAcrossReleases(t *testing.T, drivers []sdkdriver.Driver, server *server, list []scenario) {
	for _, driver := range drivers {
		t.Run(driver.Name, func(t *testing.T) { runScenarios(t, startDriver(t, driver, server), server, list) })
	}
}
