package kafkawire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/wire"
)

// checkContent requires that a record comes back unchanged, and that HTTP clients get valid JSON with its payload intact.
func checkContent(t *testing.T, r kmsg.Record, timestamp int64) []byte {
	t.Helper()
	content := AppendContent(nil, &r, timestamp)
	var got kmsg.Record
	at, err := ReadContent(content, 0, &got)
	if err != nil || at != timestamp || !reflect.DeepEqual(got, r) {
		t.Errorf("%+v at %d is stored as %s and read as %+v at %d: %v", r, timestamp, content, got, at, err)
	}
	payload, headers := wire.SplitContent(content)
	push := fmt.Appendf(nil, `{"items":[{"queue":"q","payload":%s}]}`, content)
	err = wire.ScanPush(push, func(_ int, item wire.PushItem) error {
		if !bytes.Equal(item.Payload, payload) || !bytes.Equal(item.Headers, headers) {
			t.Errorf("%s splits into %s and %s", content, payload, headers)
		}
		return nil
	})
	if err != nil || !json.Valid(push) {
		t.Errorf("a push would refuse %s: %v", content, err)
	}
	return content
}

func TestStoredForm(t *testing.T) {
	t.Parallel()
	for want, r := range map[string]kmsg.Record{
		`{"a": 1},"kafka":{"timestamp":7,"key":"k"}`:                        {Key: []byte("k"), Value: []byte(`{"a": 1}`)},
		`"1 ","kafka":{"timestamp":7,"key":"","encoding":"text"}`:           {Key: []byte{}, Value: []byte("1 ")},
		`"/w==","kafka":{"timestamp":7,"key64":"AA==","encoding":"base64"}`: {Key: []byte{0}, Value: []byte{0xff}},
		`null,"kafka":{"timestamp":7,"tombstone":true}`:                     {},
		`1,"headers":{"b":"1","a":""},"kafka":{"timestamp":7}`: {
			Value: []byte("1"), Headers: []kmsg.Header{{Key: "b", Value: []byte("1")}, {Key: "a", Value: []byte{}}},
		},
		`1,"headers":{"a":"1"},"kafka":{"timestamp":7,"headers":[["YQ==","MQ=="],["YQ==",null]]}`: {
			Value: []byte("1"), Headers: []kmsg.Header{{Key: "a", Value: []byte("1")}, {Key: "a"}},
		},
	} {
		if got := checkContent(t, r, 7); string(got) != want {
			t.Errorf("stored as %s, want %s", got, want)
		}
	}
}

func TestHeadersBeyondTheHTTPLimitsAreKept(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 1000} {
		var r kmsg.Record
		for i := range 70 {
			r.Headers = append(r.Headers, kmsg.Header{Key: fmt.Sprint("h", i), Value: bytes.Repeat([]byte(`"`), size)})
		}
		checkContent(t, r, 0)
	}
}

func FuzzContent(f *testing.F) {
	for _, value := range []string{"", "null", `"\ud800"`, `1,"kafka":{"timestamp":1}`, `{"a":1,"headers":{}}`, "\"\xff\"", "é\\\n\x7f", strings.Repeat("[", 63) + strings.Repeat("]", 63)} {
		f.Add([]byte(value), []byte(value), "name", []byte(value), int64(-1))
	}
	f.Fuzz(func(t *testing.T, key, value []byte, name string, header []byte, timestamp int64) {
		checkContent(t, kmsg.Record{Key: key, Value: value, Headers: []kmsg.Header{{Key: name, Value: header}}}, timestamp)
	})
}

func TestRecordsAreTheSameOnlyIfAllButTheirTimestampsAre(t *testing.T) {
	t.Parallel()
	a := []byte("a")
	all := []kmsg.Record{
		{},
		{Value: []byte{}},
		{Value: []byte("null")},
		{Value: a},
		{Value: []byte(`"a"`)},
		{Key: []byte{}},
		{Key: a},
		{Key: []byte{0xff}},
		{Headers: []kmsg.Header{{Key: "h"}}},
		{Headers: []kmsg.Header{{Key: "h", Value: a}}},
		{Headers: []kmsg.Header{{Key: "i", Value: a}}},
	}
	for i := range all {
		for j := range all {
			if first, second := AppendContent(nil, &all[i], 1), AppendContent(nil, &all[j], 20); SameRecord(first, second) != (i == j) {
				t.Errorf("%s and %s: want %t", first, second, i == j)
			}
		}
	}
}
