package changelog

import (
	"strings"
	"testing"
)

func TestABreakNeedsItsNameAndAStepInTheNewestVersion(t *testing.T) {
	t.Parallel()
	text := strings.ReplaceAll(`# Changelog

## 2.0.0 (in development)

### Upgrade checklist

#### Operators

- 'client.First' and 'GET /second' are gone.
  **Upgrade:** call 'client.New'.
- 'client.NoStep' is gone.
- 'client.EmptyStep' is gone. **Upgrade:**

#### Tenants

- 'client.Third' is gone. **Upgrade:** do without it.

### Fixed

- 'client.Fixed' works. **Upgrade:** restart.

## 1.0.0

### Upgrade checklist

- 'client.Earlier' is gone. **Upgrade:** do without it.
`, "'", "`")
	for name, want := range map[string]bool{
		"client.First": true, "GET /second": true, "client.Fir": false, "client.NoStep": false, "client.EmptyStep": false,
		"client.Third": true, "client.Fixed": false, "client.Earlier": false,
	} {
		if got := Announces(text, name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
	if Announces(strings.Replace(text, "### Upgrade checklist", "### Added", 1), "client.Earlier") {
		t.Error("a version without a checklist announces those of the one before")
	}
}
