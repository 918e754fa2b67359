package arch

import (
	"regexp"
	"strings"
	"testing"
)

var folderPicture = regexp.MustCompile("(?s)```mermaid\nflowchart TD\n(.*?)```")

// reachableFolders returns the folders that each one reaches in the picture of the architecture page.
func reachableFolders(t *testing.T) map[string]map[string]bool {
	t.Helper()
	picture := folderPicture.FindStringSubmatch(readFile(t, "docs/design/architecture.md"))
	if picture == nil {
		t.Fatal("the architecture page has no picture of the folders")
	}
	arrows := map[string][]string{}
	for line := range strings.Lines(strings.ReplaceAll(picture[1], "&", "")) {
		sources, targets, _ := strings.Cut(line, "-->")
		for source := range strings.FieldsSeq(sources) {
			arrows[source] = append(arrows[source], strings.Fields(targets)...)
		}
	}
	reachable := map[string]map[string]bool{}
	for folder, pending := range arrows {
		reachable[folder] = map[string]bool{}
		for ; len(pending) > 0; pending = pending[1:] {
			if next := pending[0]; !reachable[folder][next] {
				reachable[folder][next] = true
				pending = append(pending, arrows[next]...)
			}
		}
	}
	return reachable
}

func TestFoldersImportAlongThePicture(t *testing.T) {
	t.Parallel()
	reachable := reachableFolders(t)
	for folder := range reachable {
		if reachable[folder][folder] {
			t.Errorf("the picture has a cycle through %s", folder)
		}
	}
	for _, p := range list(t) {
		if notProduct.MatchString(p.short() + "/") {
			continue
		}
		from, _, _ := strings.Cut(p.short(), "/")
		for _, imported := range p.Imports {
			path, ours := strings.CutPrefix(imported, module+"/")
			if to, _, _ := strings.Cut(path, "/"); ours && to != from && !reachable[from][to] {
				t.Errorf("%s imports %s, but %s does not reach %s in the picture of the folders", p.short(), path, from, to)
			}
		}
	}
}
