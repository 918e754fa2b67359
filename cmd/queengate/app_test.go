package main

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/settings/conf"
)

func TestIgnoredArgumentsWarn(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"bootstrap --print-config --key a=read --key a=admin": "--key a is given more than once",
		"check-config up settings.yaml --data a":              `"settings.yaml" and everything after it`,
		"version extra":                                       `"extra"`,
		"help up":                                             `"up"`,
		"bootstrap --print-config --key a=read --key b=read":  "",
		"quarantine replay --print-config --id 1 --id 2":      "",
	} {
		var stderr strings.Builder
		status := app(t.Context(), strings.Fields(line), nil, io.Discard, &stderr)
		if got := stderr.String(); status != 0 || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: status %d, want the warning %q, got %q", line, status, want, got)
		}
	}
}

func TestKeyScopesAreTrimmed(t *testing.T) {
	t.Parallel()
	if spec, err := parseKey("app=produce, consume"); err != nil || len(spec.Scopes.Names()) != 2 {
		t.Errorf("got %+v, %v", spec, err)
	}
}

func TestCellKeySettingOutranksOnlyTheDefaultFolder(t *testing.T) {
	t.Parallel()
	newKey := func() (folder string) {
		folder = t.TempDir()
		dir, err := datadir.Open(folder)
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		if _, err := dir.EnsureCellKey(); err != nil {
			t.Fatal(err)
		}
		return folder
	}
	ofUp, ofGateway := newKey(), newKey()
	setting, err := os.ReadFile(ofGateway + "/keys/cell.key")
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ name, data, setting, want string }{
		{"default folder", "", "", ofUp},
		{"setting and default folder", "", string(setting), ofGateway},
		{"setting and named folder", ofUp, string(setting), ofUp},
	} {
		c, _ := config.New()
		c.Data, c.Gateway.CellKey = tc.data, conf.Secret(tc.setting)
		want, _ := datadir.CellKey(tc.want)
		if got, err := configuredCellKey(c, ofUp); err != nil || !got.Equal(want) {
			t.Errorf("%s: wrong key, or %v", tc.name, err)
		}
	}
}
