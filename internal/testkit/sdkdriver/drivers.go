// Package sdkdriver runs the driver programs through which the conformance suite and the benchmarks use the SDKs.
// sdk/conformance/README.md defines their protocol.
package sdkdriver

import (
	"github.com/queengate/queengate/internal/testkit/launch"
)

// Driver is one SDK on one runtime.
type Driver struct {
	Name    string
	Command []string // runs in the repository's root, after make sdk-setup

	// Partial marks a further runtime of an SDK. By default it runs only the scenarios that depend on the runtime.
	Partial bool
}

const (
	typeScriptDriver = "sdk/typescript/dist/test/driver.js"
	pythonDriver     = "sdk/python/tests/driver.py"
	// Runtimes is the folder of the deno and bun programs, below the repository's root.
	Runtimes = "sdk/conformance/node_modules/.bin/"
)

// Drivers lists every driver.
var Drivers = []Driver{
	{Name: "go", Command: []string{"go", "run", launch.RaceFlag(), "./sdk/conformance/godriver"}},
	{Name: "node", Command: []string{"node", typeScriptDriver}},
	{Name: "deno", Command: []string{Runtimes + "deno", "run", "--allow-net=127.0.0.1", typeScriptDriver}, Partial: true},
	{Name: "bun", Command: []string{Runtimes + "bun", typeScriptDriver}, Partial: true},
	{Name: "python", Command: []string{"scripts/python.sh", pythonDriver, "blocking"}},
	{Name: "python-async", Command: []string{"scripts/python.sh", pythonDriver, "async"}},
}
