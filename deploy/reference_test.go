//go:build system

package deploy

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestMetricsReferenceCoversScrapes(t *testing.T) {
	t.Parallel()
	listed := map[string][]string{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+)\\{?([\\w,]*)").FindAllStringSubmatch(read(t, "../docs/reference/metrics.md"), -1) {
		for _, suffix := range []string{"", "_sum", "_count", "_bucket"} {
			listed[m[1]+suffix] = append(strings.Split(m[2], ","), "job", "instance", "le")
		}
	}
	for name, labels := range observed(t).families {
		for label := range labels {
			if strings.HasPrefix(name, "queengate_") && !slices.Contains(listed[name], label) {
				t.Errorf("the reference lacks %s{%s}: declare it with string literals and run make generate", name, label)
				break
			}
		}
	}
}
