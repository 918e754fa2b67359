package textfile

import (
	"fmt"
	"strings"
)

// ExplainYAML adds the likely cause to a syntax error in text that was pasted from a web page or indented with tabs.
func ExplainYAML(err error, text []byte) error {
	if !strings.HasPrefix(err.Error(), "yaml:") {
		return err
	}
	for i, line := range strings.Split(string(text), "\n") {
		switch line = strings.TrimLeft(line, " "); {
		case strings.HasPrefix(line, "\t"):
			return fmt.Errorf("%w (line %d is indented with a tab; indent with spaces, not tabs)", err, i+1)
		case strings.HasPrefix(line, "```"):
			return fmt.Errorf("%w (line %d is a Markdown fence; remove it)", err, i+1)
		case strings.Contains(line, "\u00a0"):
			return fmt.Errorf("%w (line %d contains a no-break space)", err, i+1)
		}
	}
	return err
}
