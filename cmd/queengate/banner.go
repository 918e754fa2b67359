package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/queengate/queengate/dashboard"
	"github.com/queengate/queengate/dashboard/manual"
	"github.com/queengate/queengate/dashboard/sdkfiles"
	"github.com/queengate/queengate/internal/datadir"
)

// printBanner prints the addresses and an example. Output that is not a terminal may be a service's log, so it gets the
// password and the key only when they are new.
func printBanner(w io.Writer, dir *datadir.Dir, c *credentials, contexts string, took time.Duration) {
	var b strings.Builder
	fmt.Fprintf(&b, "\nQueengate is ready (%.1f s)\n\n", took.Seconds())
	terminal := isTerminal(w)
	password := "(admin_password in " + credentialsFile + ")"
	switch {
	case c.passwordOutdated:
		password = "(changed; for a new one, remove admin_password from " + credentialsFile + " and restart)"
	case terminal || c.newPassword:
		password = c.AdminPassword
	}
	key := "(api_key in " + credentialsFile + ")"
	switch {
	case c.keyOutdated:
		key = "(rotated; put the new one into api_key in " + credentialsFile + ")"
	case terminal || c.newKey:
		key = c.APIKey
	}
	for _, line := range [][2]string{
		{"dashboard", c.DashboardURL},
		{"manual", manualURL(c)},
		{"login", c.AdminEmail},
		{"password", password},
		{"gateway", strings.TrimSpace(c.GatewayURL + "  " + c.GatewayHTTPSURL)},
		{"kafka", c.KafkaAddr},
		{"operators", c.OpsURL},
		{"demo key", key},
		{"more", dir.Path(credentialsFile)},
		{"contexts", contexts},
		{"note", incompleteBuildNote()},
	} {
		if line[1] != "" {
			fmt.Fprintf(&b, "  %-10s %s\n", line[0], line[1])
		}
	}
	if !c.keyOutdated {
		writeExample(&b, dir, contexts != "")
	}
	// A terminal that is gone is no reason to stop serving.
	_, _ = io.WriteString(w, b.String())
}

func isTerminal(w io.Writer) bool {
	file, ok := w.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// writeExample writes commands to paste, which push a job and run it.
func writeExample(b *strings.Builder, dir *datadir.Dir, hasContext bool) {
	queenctl := shellWord(queenctlPath())
	b.WriteString("\n  try it in another terminal; Ctrl-C stops the worker\n\n")
	if !hasContext {
		fmt.Fprintf(b, "%s context import %s up &&\n", queenctl, shellWord(dir.Path(credentialsFile)))
	}
	const queue = "queengate-sample" // a name that no application would choose
	fmt.Fprintf(b, "%s push %s '{\"n\": 1}' &&\n", queenctl, queue)
	fmt.Fprintf(b, "%s work %s -- cat\n\n", queenctl, queue)
}

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// manualURL returns the manual's address on the gateway, or "" if this build has no manual.
func manualURL(c *credentials) string {
	if !manual.Built() {
		return ""
	}
	return cmp.Or(c.GatewayURL, c.GatewayHTTPSURL) + manual.Prefix
}

// incompleteBuildNote names what a build with Go alone lacks. It is empty for a complete build.
func incompleteBuildNote() string {
	var missing []string
	if !dashboard.Built() {
		missing = append(missing, "the dashboard")
	}
	if !manual.Built() {
		missing = append(missing, "the manual")
	}
	if !sdkfiles.Built() {
		missing = append(missing, "the SDK packages")
	}
	if missing == nil {
		return ""
	}
	return "this build lacks " + strings.Replace(strings.Join(missing, " and "), " and ", ", ", max(len(missing)-2, 0)) + "; for a complete one, install Node.js and run 'make install' in a clone of the repository"
}
