//go:build smoke

package conformance

import (
	"testing"

	"github.com/queengate/queengate/internal/testkit/sdkdriver"
)

// The scenario pushes, consumes and acknowledges, and commits a push, a timer and a KV write. TestConformance runs all scenarios.
func TestOneScenarioPerSDK(t *testing.T) {
	t.Parallel()
	for _, driver := range sdkdriver.Drivers {
		if !isMain(driver) {
			continue
		}
		t.Run(driver.Name, func(t *testing.T) {
			t.Parallel()
			server := newServer(t)
			commitInHandler(newSession(t, startDriver(t, driver, server), server))
		})
	}
}
