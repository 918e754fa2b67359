package clone

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/queengate/queengate/broker/seal"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

// textColumns has the column of each table that may hold an encrypted text.
var textColumns = map[string]string{
	"log_dlq": "error", "replays": "error", "message_traces": "data", "log_consumers": "last_error", "log_spans": "last_error",
}

// reencryptTexts replaces the encrypted ones among texts. Their length stays the same.
func reencryptTexts(texts []string, reencrypt func([]movewire.Envelope) error) error {
	type split struct {
		parts [][]byte
		rest  string
	}
	splits := map[int]split{}
	var envelopes []movewire.Envelope
	for i, text := range texts {
		if !seal.IsText(text) {
			continue
		}
		parts, rest := seal.SplitText(text)
		splits[i] = split{parts, rest}
		for position, part := range parts {
			envelopes = append(envelopes, movewire.Envelope{ID: []byte(seal.PartID(position)), Data: part})
		}
	}
	if len(envelopes) == 0 {
		return nil
	}
	if err := reencrypt(envelopes); err != nil {
		return err
	}
	for i, s := range splits {
		texts[i] = seal.JoinText(s.parts, s.rest)
	}
	return nil
}

// reencryptRowTexts is reencryptTexts for the rows of a chunk in COPY format.
func reencryptRowTexts(c *movewire.Chunk, rows []row, reencrypt func([]movewire.Envelope) error) error {
	column := columnIndex(c, textColumns[c.Table])
	if column < 0 {
		return nil
	}
	texts := make([]string, len(rows))
	for i, row := range rows {
		texts[i] = string(row.values[column])
	}
	if err := reencryptTexts(texts, reencrypt); err != nil {
		return err
	}
	for i, text := range texts {
		if seal.IsText(text) {
			rows[i].values[column] = []byte(text)
		}
	}
	return nil
}

// reencryptColumnTexts is reencryptTexts for a chunk of array literals.
func reencryptColumnTexts(c *movewire.Chunk, reencrypt func([]movewire.Envelope) error) error {
	column := columnIndex(c, textColumns[c.Table])
	if column < 0 {
		return nil
	}
	arrays, err := literals(c)
	if err != nil {
		return err
	}
	before := movewire.ArrayElements(arrays[column])
	after := slices.Clone(before)
	if err := reencryptTexts(after, reencrypt); err != nil {
		return err
	}
	// An encrypted text has no character that a literal escapes, so it can be replaced where it stands.
	var literal strings.Builder
	rest := arrays[column]
	for i := range before {
		if before[i] == after[i] {
			continue
		}
		head, tail, found := strings.Cut(rest, before[i])
		if !found {
			return errMalformed(c)
		}
		literal.WriteString(head + after[i])
		rest = tail
	}
	arrays[column] = literal.String() + rest
	data, err := json.Marshal(arrays)
	c.SetData(data)
	return err
}
