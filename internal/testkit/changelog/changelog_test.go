package changelog

import (
	"strings"
	"testing"
)

func TestABreakNeedsItsNameAndAStepInTheNewestVersion(t *testing.T) {
	t.Parallel()
	text := strings.ReplaceAll(`# Changelog

## 2.0.0 (in development)

### Breaking changes

- 'client.First' and 'GET /second' are gone.
  **Upgrade:** call 'client.New'.
- 'client.NoStep' is gone.
- 'client.EmptyStep' is gone. **Upgrade:**

### Fixed

- 'client.Fixed' works. **Upgrade:** restart.

## 1.0.0

### Breaking changes

- 'client.Earlier' is gone. **Upgrade:** do without it.
`, "'", "`")
	for name, want := range map[string]bool{
		"client.First": true, "GET /second": true, "client.Fir": false, "client.NoStep": false, "client.EmptyStep": false,
		"client.Fixed": false, "client.Earlier": false,
	} {
		if got := Announces(text, name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
	if Announces(strings.Replace(text, "### Breaking changes", "### Added", 1), "client.Earlier") {
		t.Error("a version without breaking changes announces those of the one before")
	}
}
