//go:build system || smoke

package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestReadmeQuickstartWorksWhenPasted(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	data := dataFolder(t, "a folder")
	start(t, data)
	followQuickstart(t, string(readme), data)
	followQuickstart(t, string(readme), data) // a reader may repeat it
}

// followQuickstart pastes the sh blocks of "Try it", and then each command of its table, whose output must have the texts in that row.
func followQuickstart(t *testing.T, readme, data string) {
	_, section, _ := strings.Cut(readme, "\n## Try it\n")
	section, _, _ = strings.Cut(section, "\n### ")
	var script string
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		script += strings.Replace(block[1], "creds=data/", `creds="$DATA"/`, 1)
	}
	const separator = "next command"
	rows := regexp.MustCompile("(?m)^\\| `(.+?)` \\| `(.+?)` \\|").FindAllStringSubmatch(section, -1)
	for _, row := range rows {
		script += "echo " + separator + "\n" + row[1] + "\n"
	}
	out := paste(t, script, "DATA="+data)
	for i, got := range strings.Split(out, separator)[1:] {
		for want := range strings.SplitSeq(rows[i][2], "`, `") {
			if !strings.Contains(got, want) {
				t.Errorf("row %d, %s: got %q, want %q in it", i+1, rows[i][1], got, want)
			}
		}
	}
	if !regexp.MustCompile(`(?s)403 Forbidden.*429 Too Many Requests\s+Retry-After: [1-9].*"forbidden".*201 Created`).MatchString(out) {
		t.Errorf("want a 403, a 429 with Retry-After, a refused role, and then the first tenant's push:\n%s", out)
	}
}
