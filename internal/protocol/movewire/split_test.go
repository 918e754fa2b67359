package movewire

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

func split(t *testing.T, c *Chunk, maxBytes int) (parts []Chunk) {
	t.Helper()
	err := c.Split(maxBytes, func(part *Chunk) error {
		kept := *part
		parts = append(parts, kept)
		return parts[len(parts)-1].Attach(slices.Clone(part.Data))
	})
	if err != nil {
		t.Fatal(err)
	}
	return parts
}

func TestSplitKeepsDeletesAheadOfRows(t *testing.T) {
	t.Parallel()
	c := &Chunk{Encoding: EncodingCopy, Columns: make([]Column, 2), Deletes: []json.RawMessage{[]byte(`{"k":"one"}`), []byte(`{"k":"two"}`)}}
	data := []byte(CopyHeader)
	for _, value := range []string{"a", "", strings.Repeat("x", 30)} {
		data = AppendCopyRow(data, [][]byte{[]byte(value), nil})
	}
	c.SetData(append(data, CopyTrailer...))
	var got []string
	for _, part := range split(t, c, 23) {
		text, _ := json.Marshal(part.Deletes)
		EachCopyRow(part.Data, 2, func(row [][]byte) {
			if row[0] == nil || row[1] != nil {
				t.Errorf("NULL and empty values are confused: %#v", row)
			}
			text = append(append(text, ' '), row[0]...)
		})
		got = append(got, string(text))
	}
	if want := []string{`[{"k":"one"}]`, `[{"k":"two"}] a`, "null ", "null " + strings.Repeat("x", 30)}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSplitCutsArrayLiteralsBetweenElements(t *testing.T) {
	t.Parallel()
	chunk := func(literals ...string) *Chunk {
		c := &Chunk{Encoding: EncodingColumns, Columns: make([]Column, len(literals))}
		data, _ := json.Marshal(literals)
		c.SetData(data)
		return c
	}
	whole := chunk(`{1,NULL,3}`, `{"a \"b\", {c}\\","",é}`)
	want := []*Chunk{chunk(`{1}`, `{"a \"b\", {c}\\"}`), chunk(`{NULL}`, `{""}`), chunk(`{3}`, `{é}`)}
	if got := split(t, whole, 1); !slices.EqualFunc(got, want, func(a Chunk, b *Chunk) bool { return string(a.Data) == string(b.Data) }) {
		t.Errorf("got %+v", got)
	}
	if got := split(t, whole, 1000); len(got) != 1 || got[0].CRC != whole.CRC {
		t.Errorf("a small chunk became %+v", got)
	}
	for _, malformed := range []*Chunk{chunk(), chunk("{"), chunk("{1,2}", "{1}"), chunk("{1}", "{1,2}"), chunk("{{1}}"), chunk(`{"1}`), chunk("{1,}"), chunk("1")} {
		if malformed.Split(1000, func(*Chunk) error { return nil }) == nil {
			t.Errorf("%s passes", malformed.Data)
		}
	}
}
