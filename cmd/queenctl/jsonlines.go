package main

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

const maxLineBytes = 32 << 20

// inputMessage is a message to push and the line, or argument, it came from.
type inputMessage struct {
	client.Item
	line, size int
}

// messageFormat says how a JSON value becomes a message.
type messageFormat struct {
	defaults                client.Item
	partitionField, idField string
	envelope                bool
}

// lines yields the messages of a JSON Lines stream from line number first on, and stops after an error. It skips blank lines.
// checked is the number of messages that an earlier pass has found valid.
func (f *messageFormat) lines(r io.Reader, first int, checked int64) iter.Seq2[inputMessage, error] {
	return func(yield func(inputMessage, error) bool) {
		scanner := bufio.NewScanner(asUTF8(r))
		scanner.Buffer(make([]byte, 64<<10), maxLineBytes)
		line := 1
		for ; scanner.Scan(); line++ {
			text := bytes.Trim(scanner.Bytes(), " \t\r\ufeff") // concatenated files each bring a byte order mark
			if len(text) == 0 || line < first {
				continue
			}
			read := f.parse
			if checked > 0 {
				read = f.toItem
				checked--
			}
			item, err := read(text)
			if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
				err = fmt.Errorf("%w (%s)", err, likelyCause(text, int(syntax.Offset)))
			}
			if err != nil {
				yield(inputMessage{}, fmt.Errorf("line %d: %w", line, err))
				return
			}
			if !yield(inputMessage{item, line, len(text)}, nil) {
				return
			}
		}
		if err := scanner.Err(); errors.Is(err, bufio.ErrTooLong) {
			yield(inputMessage{}, fmt.Errorf("line %d is longer than %s", line, parse.FormatBytes(maxLineBytes)))
		} else if err != nil {
			yield(inputMessage{}, err)
		}
	}
}

// likelyCause explains a line whose JSON is invalid from the given byte on, counted from 1.
func likelyCause(line []byte, offset int) string {
	at := min(max(offset-1, 0), len(line))
	before, rest := string(bytes.TrimRight(line[:at], " ")), string(line[at:])
	switch {
	case strings.HasSuffix(before, "\r"):
		return "the lines end in a lone carriage return; convert them to LF or CRLF"
	case strings.HasPrefix(rest, "NaN"), strings.HasPrefix(rest, "Infinity"):
		return "JSON has no NaN or Infinity; write null or a string"
	case strings.HasPrefix(rest, "```"):
		return "this is a Markdown fence; remove it"
	case strings.HasPrefix(rest, "/"), strings.HasPrefix(rest, "#"):
		return "JSON has no comments"
	case strings.HasSuffix(before, ",") && strings.IndexAny(rest, "}]") == 0:
		return "remove the comma before the closing bracket"
	case string(line) == "[":
		return "the file is one array; convert it with jq -c '.[]'"
	}
	return "want one JSON value per line, as 'jq -c' writes"
}

// parse is toItem with the checks that the server would make.
func (f *messageFormat) parse(text []byte) (item client.Item, err error) {
	if !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0 {
		return item, errors.New("not UTF-8 text")
	}
	if !json.Valid(text) {
		return item, fmt.Errorf("invalid JSON: %w", json.Unmarshal(text, new(json.RawMessage)))
	}
	if item, err = f.toItem(text); err != nil {
		return item, err
	}
	return item, checkItem(item, item.Payload.(json.RawMessage))
}

// toItem keeps the payload as raw JSON, so that numbers and key order reach the queue unchanged.
func (f *messageFormat) toItem(text []byte) (item client.Item, err error) {
	payload := json.RawMessage(bytes.Clone(text))
	item = f.defaults
	if f.envelope {
		var m tailMessage
		dec := json.NewDecoder(bytes.NewReader(payload))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&m); err != nil {
			return item, fmt.Errorf("invalid envelope: %w", err)
		}
		if m.Payload == nil {
			return item, errors.New(`the envelope has no "payload"`)
		}
		payload, item.Partition, item.TransactionID = m.Payload, cmp.Or(item.Partition, m.Partition), m.TransactionID
		if m.Headers != nil {
			maps.Copy(m.Headers, *item.Headers) // --header wins
			item.Headers = &m.Headers
		}
	}
	item.Payload = payload
	if f.partitionField != "" {
		item.Partition, err = fieldText(payload, f.partitionField)
	}
	if f.idField != "" && err == nil {
		item.TransactionID, err = fieldText(payload, f.idField)
	}
	return item, err
}

// bytePosition counts from the start of a request, which means nothing in a line.
var bytePosition = regexp.MustCompile(` at position \d+| of item 0|items\[0\]:? ?`)

// checkItem applies the server's own rules for a pushed message, except those of the plan. payload must be valid JSON.
func checkItem(item client.Item, payload json.RawMessage) error {
	if item.TransactionID == "" && (item.DedupUntil != "" || item.Replace) {
		return errors.New("--dedup-until and --replace need a transaction id: use --id or --id-field")
	}
	var headers client.Headers
	if item.Headers != nil {
		headers = *item.Headers
	}
	fields, err := json.Marshal(struct {
		Queue         string         `json:"queue"`
		Partition     string         `json:"partition,omitempty"`
		TransactionID string         `json:"transactionId,omitempty"`
		Headers       client.Headers `json:"headers,omitempty"`
	}{item.Queue, item.Partition, item.TransactionID, headers})
	if err != nil {
		return err
	}
	openItem := fields[:len(fields)-1]
	body := slices.Concat([]byte(`{"items":[`), openItem, []byte(`,"payload":`), payload, []byte(`}]}`))
	if err := wire.ScanPush(body, func(int, wire.PushItem) error { return nil }); err != nil {
		return errors.New(bytePosition.ReplaceAllString(wire.AsError(err).Detail, ""))
	}
	return nil
}

// fieldText returns the string or number at a dotted path.
func fieldText(value json.RawMessage, path string) (string, error) {
	for name := range strings.SplitSeq(path, ".") {
		var object map[string]json.RawMessage
		if json.Unmarshal(value, &object) != nil || object[name] == nil {
			return "", fmt.Errorf("the payload has no field %q", path)
		}
		value = object[name]
	}
	var text string
	if json.Unmarshal(value, &text) != nil && json.Unmarshal(value, new(json.Number)) == nil {
		text = string(value)
	}
	if text == "" {
		return "", fmt.Errorf("field %q must be a number or a non-empty string", path)
	}
	return text, nil
}
