package arch

import (
	"regexp"
	"testing"
)

// Other tests run each page on a cluster of its own, but a reader follows the README and the whole path on one.
func TestPagesOfTheTenantsPathShareNoQueue(t *testing.T) {
	t.Parallel()
	firstLinkOfStep := regexp.MustCompile(`(?m)^\d+\. .*?\]\(([\w-]+\.md)\)`)
	queueName := regexp.MustCompile(`(?:"?queue"?: |\.queue(?:<.*?>)?\()["']([\w.-]+)["']`)
	pages := []string{"README.md"}
	for _, step := range firstLinkOfStep.FindAllStringSubmatch(readFile(t, "docs/guides/README.md"), -1) {
		pages = append(pages, "docs/guides/"+step[1])
	}
	if len(pages) == 1 {
		t.Fatal("the tenants' index has no numbered list")
	}
	usedBy := map[string]string{}
	for _, page := range pages {
		names := queueName.FindAllStringSubmatch(readFile(t, page), -1)
		if names == nil {
			t.Errorf("found no queue in %s", page)
		}
		for _, name := range names {
			if earlier, used := usedBy[name[1]]; used && earlier != page {
				t.Errorf("%s uses the queue %s, in which %s has left messages and options", page, name[1], earlier)
			}
			usedBy[name[1]] = page
		}
	}
}
