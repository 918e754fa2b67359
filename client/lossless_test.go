package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestValuesThatJSONWouldLoseAreRefused(t *testing.T) {
	t.Parallel()
	type private struct{ id int }
	type node struct {
		Name   string
		Parent *node `json:"-"`
		Set    map[string]struct{}
		Lock   *sync.Mutex
		At     time.Time
	}
	for want, value := range map[string]any{
		"client.private has no exported fields":          private{1},
		"field Err: errors.errorString has no exported":  struct{ Err error }{errors.New("lost")},
		"field Name: a string is not valid UTF-8":        []any{map[string]*node{"a": {Name: "\xff"}}},
		"a string is not valid UTF-8; use []byte for bi": map[string]int{"\xff": 1},
	} {
		c, _ := start(t, script(t))
		_, pushErr := c.Push(t.Context(), Item{Queue: "q", Payload: value})
		_, putErr := c.KV("ns").Put(t.Context(), "k", value, time.Hour)
		for _, err := range []error{pushErr, putErr} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	}

	kept := &node{Name: "\ufffd", Set: map[string]struct{}{"a": {}}, Lock: new(sync.Mutex), At: time.Now()}
	kept.Parent = kept
	kept.Lock.Lock()
	defer kept.Lock.Unlock()
	for _, value := range []any{kept, private{}, map[string]any{}, []any{[]byte("\xff"), nil, struct{}{}}} {
		if _, err := marshalValue(value); err != nil {
			t.Errorf("%T: %v", value, err)
		}
	}
}

// A json.RawMessage has a shortcut, which a pointer to it does not take.
func FuzzRawMessageIsEncodedAsByEncodingJSON(f *testing.F) {
	for _, text := range []string{
		``, `1`, ` 1`, `1 `, `01`, `null`, `{"a":"b c"}`, `{"a" :1}`, `{"a": 1}`, `{ }`, `[1, 2]`, `[1]]`, `"<\u2028>"`, "\"\u2028\"", "\ufeff1",
		`"\ud800"`, "\"\xff\"", "\"\n\"", `{"a":1,"a":2}`, strings.Repeat("[", 100) + strings.Repeat("]", 100),
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		raw := json.RawMessage(text)
		got, err := marshalValue(raw)
		want, wantErr := marshalValue(&raw)
		if !bytes.Equal(got, want) || (err == nil) != (wantErr == nil) {
			t.Errorf("%q gives %q, %v; want %q, %v", text, got, err, want, wantErr)
		}
	})
}
