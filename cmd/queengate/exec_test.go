package main

import (
	"io"
	"slices"
	"testing"
)

// make test/deploy runs exec under a real systemd.

func TestExecInheritsSettingsFromAUnitAndItsDropIns(t *testing.T) {
	t.Parallel()
	got := serviceProperties(`[Unit]
User=ignored
[Service]
ExecStart=queengate gateway
Restart=always
#Environment=OFF=1 \
Environment=A=1 \
# a comment inside
  B=2
# /etc/systemd/system/queengate-gateway@.service.d/override.conf
[Service]
EnvironmentFile =
LoadCredential = key:/etc/key
`)
	if want := []string{"Environment=A=1  B=2", "EnvironmentFile=", "LoadCredential=key:/etc/key"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestExecTakesOnlyQueengateUnits(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"exec"}, {"exec", "gateway@1"}, {"exec", "gateway", "version"}, {"exec", "ssh@1", "version"}, {"exec", "broker@*", "version"}} {
		if status := app(t.Context(), args, nil, io.Discard, io.Discard); status != 2 {
			t.Errorf("%v: status %d, want 2", args, status)
		}
	}
}
