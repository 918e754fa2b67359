package arch

import (
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"github.com/queengate/queengate/internal/manual"
)

// Each line of the list is a page that a release has had, followed by the ids of its sections.
func TestReleasedPagesAndSectionsStillResolve(t *testing.T) {
	t.Parallel()
	served := servedPages(t)
	for line := range strings.Lines(readFile(t, "test/arch/testdata/released-pages.txt")) {
		fields := strings.Fields(line)
		page := fields[0]
		file := served[afterRedirect(strings.TrimPrefix(page, "guides/README"))]
		if strings.HasPrefix(page, "operations/") {
			file = afterMove(t, "docs/"+page+".md")
		}
		if file == "" {
			t.Errorf("/docs/%s is neither served nor redirected to a served page", page)
			continue
		}
		for _, id := range fields[1:] {
			if !resolves(t, file+"#"+id) {
				t.Errorf("%s#%s was released, so %s must keep a heading or an anchor with that id", page, id, file)
			}
		}
	}
}

// afterRedirect returns the page below /docs/ at which a request for a page ends.
func afterRedirect(page string) string {
	w := httptest.NewRecorder()
	manual.Handler("").ServeHTTP(w, httptest.NewRequest(http.MethodHead, manual.Prefix+page, http.NoBody))
	if target, redirected := strings.CutPrefix(w.Header().Get("Location"), manual.Prefix); redirected {
		return target
	}
	return page
}

// afterMove returns the file that the single line of a moved page links to. Any other file is returned itself.
func afterMove(t *testing.T, file string) string {
	text := readFile(t, file)
	link := markdownLink.FindStringSubmatch(text)
	if link == nil || strings.Count(text, "\n") > 1 {
		return file
	}
	target, _, _ := strings.Cut(link[1], "#")
	return path.Join(path.Dir(file), target)
}
