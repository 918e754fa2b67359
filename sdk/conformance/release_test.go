//go:build compat

package conformance

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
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

func TestSDKsOnReleasedServer(t *testing.T) { stack.ForReleases(t, 4, sdksOnReleasedServer) }

func sdksOnReleasedServer(t *testing.T, tree string) {
	server := startServer(t, stack.Options{Binary: filepath.Join(tree, "queengate"), DSN: pgtest.DSN(t)})
	drivers := slices.DeleteFunc(slices.Clone(sdkdriver.Drivers), func(d sdkdriver.Driver) bool { return d.Partial })
	runAcrossReleases(t, drivers, server, append(slices.Clip(acrossReleases), scenario{"shared pushes", sharedPushResponseLost, 0},
		scenario{"newer options", newerOptionsWorkOrFail, 0}))
}

// newerOptionsWorkOrFail requires that a server which lacks delayed pushes, rate limits or options for ids does not just ignore them.
func newerOptionsWorkOrFail(s *session) {
	succeeds := func(op string, args fields, refusal string) bool {
		err := s.begin(op, args).wait(nil)
		if err != nil && !strings.Contains(err.Message, refusal) {
			s.Errorf("%s: got %v, want an error with %q", op, err, refusal)
		}
		return err == nil
	}
	if succeeds("configure", fields{"options": fields{"unordered": true, "rateLimit": "1/s"}}, "server has no") {
		var queue struct{ Options struct{ RateLimit string } }
		s.api("GET", "/resources/queues/"+s.queue, nil, &queue)
		equal(s, "the rate limit", queue.Options.RateLimit, "1/s")
	}
	succeeds("push", fields{"items": []fields{delayed("a", hour)}}, "too old")
	succeeds("push", fields{"items": []fields{{"data": "b", "at": time.Now().Add(time.Hour)}}}, "too old")
	succeeds("transaction", steps(s.delayedStep("c", hour)), "too old")
	s.wantNothingDue()

	if succeeds("push", fields{"items": []fields{replacement("a", "moved", 1)}}, "too old") {
		equal(s, "the moved job", s.popIDs(), []string{"a"})
	}
	s.queue += "-ids"
	s.pushItems(unique("x", "started"))
	equal(s, "the first run", s.popIDs(), []string{"x"})
	if succeeds("push", fields{"items": []fields{unique("x", "started")}}, "too old") {
		s.wantStored(s.queue, "x", "x")
	}

	s.takeWarning() // such a server rightly warns of the fields that it does not know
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
	list = slices.Clone(list)
	for i, sc := range list {
		list[i].run = func(s *session) {
			sc.run(s)
			s.mu.Lock()
			defer s.mu.Unlock()
			if strings.Contains(s.warned, "field 'also' is ignored") { // a slow run renews leases, which 0.7.0 does only one by one
				s.warned = ""
			}
		}
	}
	for _, driver := range drivers {
		t.Run(driver.Name, func(t *testing.T) { runScenarios(t, startDriver(t, driver, server), server, list) })
	}
}
