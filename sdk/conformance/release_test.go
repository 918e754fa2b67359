//go:build compat

package conformance

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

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

func TestSDKsOnReleasedServer(t *testing.T) {
	t.Parallel()
	tree := stack.LastRelease(t)
	server := startServer(t, stack.Options{Binary: filepath.Join(tree, "queengate"), DSN: pgtest.DSN(t)})
	drivers := slices.DeleteFunc(slices.Clone(sdkdriver.Drivers), func(d sdkdriver.Driver) bool { return d.Partial })
	runAcrossReleases(t, drivers, server, append(slices.Clip(acrossReleases), scenario{"shared pushes", sharedPushResponseLost, 0},
		scenario{"delays and ids", delaysAndIDsWork, 0}, scenario{"settings", queueSettings, 0},
		scenario{"retention", periodTakesEffectAlone, 0}, scenario{"lost pop", pollResponseLost(loseResponse), 0},
		scenario{"no prefetch", noPrefetchWithoutAnOffer(fields{"unordered": true}), 0}))
}

// delaysAndIDsWork checks that the server applies rate limits, delayed pushes and the options for ids, and warns of no field.
func delaysAndIDsWork(s *session) {
	succeed := func(op string, args fields) {
		if err := s.begin(op, args).wait(nil); err != nil {
			s.Fatalf("%s: %v", op, err)
		}
	}
	succeed("configure", fields{"options": fields{"unordered": true, "rateLimit": "1/s"}})
	var queue struct{ Options struct{ RateLimit string } }
	s.api("GET", "/resources/queues/"+s.queue, nil, &queue)
	equal(s, "the rate limit", queue.Options.RateLimit, "1/s")

	s.pushItems(delayed("a", hour))
	s.pushItems(fields{"data": "b", "at": time.Now().Add(time.Hour)})
	succeed("transaction", steps(s.delayedStep("c", hour)))
	s.wantNothingDue()
	s.pushItems(replacement("a", "moved", 1))
	equal(s, "the moved job", s.popIDs(), []string{"a"})

	s.queue += "-ids"
	s.pushItems(unique("x", "started"))
	equal(s, "the first run", s.popIDs(), []string{"x"})
	s.pushItems(unique("x", "started"))
	s.wantStored(s.queue, "x", "x")
}

func TestReleasedSDKs(t *testing.T) {
	t.Parallel()
	tree := stack.LastRelease(t)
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
