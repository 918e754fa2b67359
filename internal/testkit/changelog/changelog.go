// Package changelog tells the compatibility tests which breaks are intended.
package changelog

import (
	"regexp"
	"strings"
)

var (
	// checklist captures the text of that section, with its subsections.
	checklist   = regexp.MustCompile(`(?ms)^### Upgrade checklist$(.*?)(?:^### |\z)`)
	upgradeStep = regexp.MustCompile(`\*\*Upgrade:\*\*\s+\S`)
)

// Rule says how to announce a break, for the message of a failed test.
const Rule = `if that is intended, add an item under "### Upgrade checklist" in CHANGELOG.md with the name in backticks, ` +
	`and its step after "**Upgrade:**"`

// Announces reports whether the newest version in a changelog has a name in its upgrade checklist, with a step.
func Announces(changelog, name string) bool {
	_, versions, _ := strings.Cut(changelog, "\n## ")
	newest, _, _ := strings.Cut(versions, "\n## ")
	section := checklist.FindStringSubmatch(newest)
	if section == nil {
		return false
	}
	for item := range strings.SplitSeq(section[1], "\n- ") {
		item, _, _ = strings.Cut(item, "\n\n") // a heading or paragraph after a list is no part of its last item
		if strings.Contains(item, "`"+name+"`") && upgradeStep.MatchString(item) {
			return true
		}
	}
	return false
}
