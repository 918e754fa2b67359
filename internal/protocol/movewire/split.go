package movewire

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

var errMalformed = errors.New("the rows are malformed")

// Split calls each with chunks that together have the effect of c. None has much more than maxBytes of data and deleted keys,
// unless it is a single row. It fails if c is malformed. A chunk is valid only during its call.
func (c *Chunk) Split(maxBytes int, each func(*Chunk) error) error {
	s := splitter{whole: c, maxBytes: maxBytes, each: each}
	var wellFormed bool
	switch {
	case c.Encoding == EncodingCopy:
		wellFormed = s.splitCopy()
	case c.Encoding == EncodingColumns && len(c.Deletes) == 0:
		wellFormed = s.splitColumns()
	default:
		return fmt.Errorf("table %q: encoding %q is not supported", c.Table, c.Encoding)
	}
	if !wellFormed {
		return fmt.Errorf("table %q: %w", c.Table, errMalformed)
	}
	return s.err
}

type splitter struct {
	whole    *Chunk
	maxBytes int
	each     func(*Chunk) error
	size     int   // of the part that is being filled
	err      error // the first of each
}

// overflows counts n more bytes, and reports whether they must start a new part.
func (s *splitter) overflows(n int) bool {
	if s.size > 0 && s.size+n > s.maxBytes {
		s.size = n
		return true
	}
	s.size += n
	return false
}

func (s *splitter) emit(deletes []json.RawMessage, data []byte) {
	if s.err == nil {
		part := *s.whole
		part.Deletes = deletes
		part.SetData(data)
		s.err = s.each(&part)
	}
}

func (s *splitter) splitCopy() bool {
	var deletes []json.RawMessage
	data := []byte(CopyHeader)
	flush := func() {
		s.emit(deletes, append(data, CopyTrailer...))
		deletes, data = nil, data[:len(CopyHeader)]
	}
	for _, key := range s.whole.Deletes {
		if s.overflows(len(key) + 1) {
			flush()
		}
		deletes = append(deletes, key)
	}
	wellFormed := EachCopyRow(s.whole.Data, len(s.whole.Columns), func(row [][]byte) {
		size := 2
		for _, v := range row {
			size += 4 + len(v)
		}
		if s.overflows(size) {
			flush()
		}
		data = AppendCopyRow(data, row)
	})
	if wellFormed {
		flush()
	}
	return wellFormed
}

func (s *splitter) splitColumns() bool {
	var rest []string
	if json.Unmarshal(s.whole.Data, &rest) != nil || len(rest) != len(s.whole.Columns) || len(rest) == 0 {
		return false
	}
	for i := range rest {
		var ok bool
		if rest[i], ok = strings.CutPrefix(rest[i], "{"); !ok {
			return false
		}
	}
	row, part := make([]string, len(rest)), make([][]string, len(rest))
	flush := func() {
		literals := make([]string, len(part))
		for i := range part {
			literals[i], part[i] = "{"+strings.Join(part[i], ",")+"}", part[i][:0]
		}
		data, _ := json.Marshal(literals) // strings cannot fail
		s.emit(nil, data)
	}
	for rest[0] != "" {
		size := 0
		for i := range rest {
			if row[i], rest[i] = cutElement(rest[i]); row[i] == "" || (rest[i] == "") != (rest[0] == "") {
				return false
			}
			size += jsonSize(row[i]) + 1
		}
		if s.overflows(size) {
			flush()
		}
		for i := range row {
			part[i] = append(part[i], row[i])
		}
	}
	flush()
	return s.size > 0
}

// ArrayElements returns the elements of a well-formed PostgreSQL array literal, without quotes and escapes.
func ArrayElements(literal string) (elements []string) {
	for element, rest := cutElement(strings.TrimPrefix(literal, "{")); element != ""; element, rest = cutElement(rest) {
		elements = append(elements, unquote.Replace(element))
	}
	return elements
}

var unquote = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `"`, "")

// cutElement returns the next element of a PostgreSQL array literal as it is written, or "" if there is none. It removes the
// comma or the final brace that follows.
func cutElement(literal string) (element, rest string) {
	quoted := false
	for i := 0; i < len(literal); i++ {
		switch c := literal[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == ',' && i+1 < len(literal), c == '}' && i+1 == len(literal):
			return literal[:i], literal[i+1:]
		case c == '{', c == '}':
			return "", ""
		}
	}
	return "", ""
}

// jsonSize is an upper bound of the bytes that text takes in a JSON string.
func jsonSize(text string) int {
	size := len(text)
	for _, c := range []byte(text) {
		if c < ' ' || strings.IndexByte("\"\\<>&\xe2", c) >= 0 { // 0xe2 starts the line and paragraph separators
			size += 5
		}
	}
	return size
}
