package arch

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// PostgreSQL maps case by the database's locale: not at all beyond ASCII under C, and I to ı under Turkish.
func TestSQLNamesACollationWhereItIgnoresCase(t *testing.T) {
	t.Parallel()
	mapsCase := regexp.MustCompile(`\b(lower|upper|initcap)\(|\bILIKE\b| !?~\* `)
	files, err := filepath.Glob("../../migrations/*/routines/*.sql")
	if err != nil || len(files) == 0 {
		t.Fatalf("no routines: %v", err)
	}
	for _, p := range list(t) {
		for _, name := range p.GoFiles {
			files = append(files, filepath.Join(p.Dir, name))
		}
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "SELECT ") {
			continue
		}
		for i, line := range strings.Split(string(text), "\n") {
			if mapsCase.MatchString(line) && !strings.Contains(line, "COLLATE") {
				t.Errorf(`%s:%d: the result depends on the locale; add COLLATE "C", or map the case in Go`, file, i+1)
			}
		}
	}
}
