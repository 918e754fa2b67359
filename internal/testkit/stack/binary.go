package stack

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
)

// Binary returns the path of the queengate program, which has the race detector if the test has it.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := Build()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Build is Binary for callers without a test. It keeps the program in the cache, where go build finds it up to date for the next
// package and does not link it again.
var Build = sync.OnceValues(func() (path string, err error) {
	goMod, err := trackSources()
	if err != nil {
		return "", err
	}
	err = testkit.WithCache("binaries", goMod+launch.RaceFlag(), func(dir string) (err error) {
		path, err = launch.Build(context.Background(), dir, launch.RaceFlag(), "-buildvcs=false")
		return err
	})
	return path, err
})

// sourcePaths is the template for go list that prints the source files of this module's packages.
const sourcePaths = `{{if and .Module .Module.Main}}{{println .Module.GoMod}}
{{- range .GoFiles}}{{$.Dir}}/{{println .}}{{end}}
{{- range .EmbedFiles}}{{$.Dir}}/{{println .}}{{end}}{{end}}`

// trackSources makes a cached test result depend on the sources of both commands, and returns the path of go.mod. Go records
// the files and folders that a test opens, but not those that its child processes open.
func trackSources() (goMod string, _ error) {
	list := exec.Command("go", "list", "-buildvcs=false", "-deps", "-f", sourcePaths, "github.com/queengate/queengate/cmd/...")
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("go list: %w", err)
	}
	for path := range strings.SplitSeq(strings.TrimSpace(string(out)), "\n") {
		if filepath.Base(path) == "go.mod" {
			goMod = path
		} else {
			path = filepath.Dir(path) // covers new files too
		}
		file, err := os.Open(path)
		if err != nil {
			return "", err
		}
		file.Close()
	}
	return goMod, nil
}
