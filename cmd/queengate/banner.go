package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/queengate/queengate/dashboard"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/manual"
	"github.com/queengate/queengate/internal/sdkfiles"
)

// printBanner prints the addresses and an example. Output that is not a terminal may be a service's log, so it gets the
// password and the key only when they are new.
func printBanner(w io.Writer, dir *datadir.Dir, c *credentials, took time.Duration) {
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
		{"note", incompleteBuildNote()},
	} {
		if line[1] != "" {
			fmt.Fprintf(&b, "  %-10s %s\n", line[0], line[1])
		}
	}
	if key == c.APIKey {
		writeExample(&b, c)
	}
	// A terminal that is gone is no reason to stop serving.
	_, _ = io.WriteString(w, b.String())
}

func isTerminal(w io.Writer) bool {
	file, ok := w.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// writeExample writes three lines to paste: a push, a pop and its ack. They need only a POSIX shell and sed.
func writeExample(b *strings.Builder, c *credentials) {
	b.WriteString("\n  try it: push, pop, ack\n\n")
	auth := fmt.Sprintf("-H 'Authorization: Bearer %s'", c.APIKey)
	field := func(name string) string {
		return fmt.Sprintf(`$(printf %%s "$popped" | sed 's/.*"%s":"\([^"]*\)".*/\1/')`, name)
	}
	const queue = "queengate-sample" // a name that no application would choose
	fmt.Fprintf(b, `curl -sS %s '%s/api/v1/push' -d '{"items":[{"queue":"%s","payload":{"n":1}}]}'`+"\n", auth, c.GatewayURL, queue)
	fmt.Fprintf(b, "popped=$(curl -sS %s '%s/api/v1/pop/queue/%s?batch=1&wait=true&timeout=2000'); echo \"$popped\"\n",
		auth, c.GatewayURL, queue)
	fmt.Fprintf(b, "curl -sS %s '%s/api/v1/ack' "+
		"-d \"{\\\"transactionId\\\":\\\"%s\\\",\\\"partitionId\\\":\\\"%s\\\",\\\"leaseId\\\":\\\"%s\\\"}\"\n\n",
		auth, c.GatewayURL, field("transactionId"), field("partitionId"), field("leaseId"))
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
