package yamlfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"sort"
)

var (
	errorPrefix = regexp.MustCompile(`^yaml: (line \d+: )?`)
	startOfJSON = regexp.MustCompile(`^\s*\{\s*"`)
	tabIndent   = regexp.MustCompile(`^ *\t`)
	// reservedStart matches a cron expression or a pattern that YAML would read as its own syntax.
	reservedStart = regexp.MustCompile(`(: |- |[\[,]) *(@|\*(\W|$))`)
	// indentationError matches the library's messages for a line that fits into no enclosing block.
	indentationError = regexp.MustCompile(`expected (key|'-' indicator)$|are not allowed in this context$`)
)

// explain gives a syntax error the line of the mistake and its likely cause.
func explain(err error, text []byte) error {
	if invalid, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(struct{}))); ok && startOfJSON.Match(text) {
		return fmt.Errorf("line %d: invalid JSON: %w", lineAt(text, int(invalid.Offset)-1), invalid)
	}
	// The library names the start of the enclosing block, or no line. The mistake is in the first line that causes the error.
	lines := bytes.SplitAfter(text, []byte("\n"))
	i := sort.Search(len(lines)-1, func(last int) bool {
		_, partial := parseStream(bytes.Join(lines[:last+1], nil))
		return partial != nil && partial.Error() == err.Error()
	})
	err = fmt.Errorf("yaml: line %d: %s", i+1, errorPrefix.ReplaceAllString(err.Error(), ""))
	if reservedStart.Match(lines[i]) {
		return fmt.Errorf("%w (put a value that begins with * or @ in quotes)", err)
	}
	if tabIndent.Match(lines[i]) {
		return fmt.Errorf("%w (indent with spaces instead of tabs)", err)
	}
	if indentationError.MatchString(err.Error()) {
		return fmt.Errorf("%w (check the indentation, and put a value that contains ': ' in quotes)", err)
	}
	return err
}
