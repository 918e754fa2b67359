//go:build system

package deploy

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

// Routes and metrics that the texts name in passing; expressions are taken apart elsewhere.
func TestEveryPathAndMetricInTheTextsExists(t *testing.T) {
	t.Parallel()
	families := observed(t).families
	route := regexp.MustCompile("/api/v1/[a-z][a-z0-9/_-]*[a-z]")
	metric := regexp.MustCompile(`\b(?:queengate_(?:broker|proxy|quota|mesh|janitor|spool)|queen_(?:cluster|process|db_pool|pop|batch|file_buffer))_[a-z0-9_]*[a-z]\b`)
	for path, text := range files(t) {
		for _, r := range route.FindAllString(text, -1) {
			if !slices.ContainsFunc(wire.Routes, func(w wire.Route) bool { return w.Pattern == r }) {
				t.Errorf("%s names the route %s, which does not exist", path, r)
			}
		}
		for _, m := range metric.FindAllString(text, -1) {
			if families[m] == nil {
				t.Errorf("%s names the metric %s, which does not exist", path, m)
			}
		}
	}
}

// anchors are the names of a document's sections as they stand in links.
func anchors(text string) (names []string) {
	for _, m := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(text, -1) {
		name := strings.ReplaceAll(strings.ToLower(m[1]), " ", "-")
		names = append(names, regexp.MustCompile(`[^a-z0-9_-]`).ReplaceAllString(name, ""))
	}
	return names
}
