// Package changelog tells the compatibility tests which breaks are intended.
package changelog

import (
	"regexp"
	"strings"
)

var (
	// breakingChanges captures the text between that heading and the next.
	breakingChanges = regexp.MustCompile(`(?ms)^### Breaking changes$(.*?)(?:^#|\z)`)
	upgradeStep     = regexp.MustCompile(`\*\*Upgrade:\*\*\s+\S`)
)

// Rule says how to announce a break, for the message of a failed test.
const Rule = `if that is intended, add an item under "### Breaking changes" in CHANGELOG.md with the name in backticks, ` +
	`and its step after "**Upgrade:**"`

// Announces reports whether the newest version in a changelog lists a name as a breaking change, with an upgrade step.
func Announces(changelog, name string) bool {
	_, versions, _ := strings.Cut(changelog, "\n## ")
	newest, _, _ := strings.Cut(versions, "\n## ")
	section := breakingChanges.FindStringSubmatch(newest)
	if section == nil {
		return false
	}
	for item := range strings.SplitSeq(section[1], "\n- ") {
		if strings.Contains(item, "`"+name+"`") && upgradeStep.MatchString(item) {
			return true
		}
	}
	return false
}
