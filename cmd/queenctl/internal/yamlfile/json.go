package yamlfile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

var (
	// jsonToken matches a string, with the colon that may follow it, or a tab between tokens.
	jsonToken = regexp.MustCompile(`"(?:[^"\\]|\\.)*"(?:\s*:)?|\t`)
	// replacementChar matches the character that the JSON decoder also puts in place of invalid text.
	replacementChar = regexp.MustCompile(`(?i)\\ufffd`)
)

// fromJSON rewrites a JSON text as YAML with the same values on the same lines, and returns any other text unchanged. YAML
// lacks JSON's surrogate pairs, refuses some characters that JSON allows, and is stricter about white space.
func fromJSON(text []byte) (_ []byte, err error) {
	if !json.Valid(text) {
		return text, nil
	}
	converted := jsonToken.ReplaceAllFunc(text, func(token []byte) []byte {
		end := bytes.LastIndexByte(token, '"') + 1
		var value string
		if json.Unmarshal(token[:end], &value) != nil { // a tab
			return []byte(" ")
		}
		written := bytes.Count(token, []byte(string(utf8.RuneError))) + len(replacementChar.FindAll(token, -1))
		if strings.Count(value, string(utf8.RuneError)) > written && err == nil {
			err = fmt.Errorf("line %d: a string has invalid UTF-8 or half of a surrogate pair", lineAt(text, bytes.Index(text, token)))
		}
		quoted := strconv.QuoteToASCII(value) // YAML has all of Go's escapes
		if end < len(token) {
			quoted += ":" + strings.Repeat("\n", bytes.Count(token[end:], []byte("\n")))
		}
		return []byte(quoted)
	})
	return converted, err
}

func lineAt(text []byte, offset int) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }
