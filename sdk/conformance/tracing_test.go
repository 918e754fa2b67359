//go:build system

package conformance

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

var tracingScenarios = []scenario{
	{"every way to push", everyPushCarriesTrace, everyRuntime},
	{"delayed pushes", delayedPushesCarryTrace, 0},
	{"shared pushes", tracedPushesShare, everyRuntime},
	{"failed pushes", failedPushSpans, 0},
	{"own headers and limits", traceHeaderLimits, 0},
	{"turned off", tracingOff, 0},
	{"messages of one batch", spanPerMessage, everyRuntime},
	{"handler timeout", timeoutEndsSpan, 0},
}

// automaticTracingScenarios are for the SDKs that trace without being asked to. That must not fail a call or a job.
var automaticTracingScenarios = []scenario{
	{"faulty OpenTelemetry", tracingFaultsAreSurvived, 0},
	{"payload limit", traceYieldsToPayloadLimit, 0},
}

// tracingPackages returns the folder of Python's OpenTelemetry packages, and that of the recorders and their node_modules.
func tracingPackages(t *testing.T) (python, recorders string) {
	return testkit.Installed(t, "../../bin/opentelemetry"), filepath.Dir(testkit.Installed(t, "testdata/opentelemetry/node_modules"))
}

// runTracing tests the drivers that are the keys of producers. It starts processes of its own, because OpenTelemetry is set up
// for a whole process.
func runTracing(t *testing.T, producers map[string]string) *server {
	pythonPackages, recorders := tracingPackages(t)
	t.Parallel()
	server := newServer(t)
	drivers := map[string]*sdk{}
	for _, d := range sdkdriver.Drivers {
		if producers[d.Name] == "" && !slices.Contains(slices.Collect(maps.Values(producers)), d.Name) {
			continue
		}
		if d.Name == "deno" {
			d.Command = slices.Insert(slices.Clone(d.Command), 2, "--allow-read", "--allow-env", "--allow-sys")
		}
		d.Command = slices.Concat([]string{"env", "PYTHONPATH=" + recorders + ":" + pythonPackages}, d.Command, []string{"--trace"})
		drivers[d.Name] = startDriver(t, d, server)
	}
	for name, from := range producers {
		d, producer := drivers[name], drivers[from]
		job := scenario{"job from " + from, func(s *session) { oneTracePerJob(s, producer) }, 0}
		list := append([]scenario{job}, d.filter(tracingScenarios)...)
		if name != "go" {
			list = append(list, d.filter(automaticTracingScenarios)...)
		}
		t.Run(name, func(t *testing.T) { runScenarios(t, d, server, list) })
	}
	return server
}

// runTracingGuide bundles the guide's worker, so that it also shows tracing to work without node_modules.
func runTracingGuide(t *testing.T, app project) {
	pythonPackages, recorders := tracingPackages(t)
	nodePackages := recorders + "/node_modules"
	const page = "../../docs/guides/job-tracing.md"
	root, err := sdkdriver.Root()
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	addExamples(t, files, page, "")
	savePythonBlocks(t, app.dir, page)
	if err := os.WriteFile(filepath.Join(app.dir, "worker.ts"), []byte(files["worker.ts"]), 0o600); err != nil {
		t.Fatal(err)
	}
	app.run(t, "sh", "-ec", `mkdir node_modules; ln -s "$0/@opentelemetry" node_modules; ln -s "$1/sdk/typescript" node_modules/queengate
		"$2" build worker.ts --target node --outfile worker.mjs; rm -r node_modules`, nodePackages, root, filepath.Join(root, sdkdriver.Runtimes, "bun"))
	pushed := app.run(t, "env", "PYTHONPATH="+root+"/sdk/python:"+pythonPackages, root+"/scripts/python.sh", "producer.py")
	id := regexp.MustCompile(`[0-9a-f]{32}`).FindString(pushed)
	if id == "" {
		t.Fatalf("the producer printed no trace id: %s", pushed)
	}
	app.runExample(t, "// prints: "+id, "node", "worker.mjs")
}
