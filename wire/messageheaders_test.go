package wire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

// checkContent requires SplitContent and a JSON reader to recover the item's payload and headers from its content.
func checkContent(t *testing.T, it PushItem) {
	t.Helper()
	var read struct{ Data, Headers json.RawMessage }
	err := json.Unmarshal(fmt.Appendf(nil, `{"data":%s}`, it.Content()), &read)
	payload, headers := SplitContent(it.Content())
	if err != nil || it.Size() != len(it.Content()) || !bytes.Equal(read.Data, it.Payload) || !bytes.Equal(payload, it.Payload) ||
		!bytes.Equal(read.Headers, it.Headers) || !bytes.Equal(headers, it.Headers) {
		t.Errorf("%s split into %s and %s: %v", it.Content(), payload, headers, err)
	}
}

func TestMessageHeaders(t *testing.T) {
	t.Parallel()
	scan := func(headers string) ([]PushItem, error) {
		return pushItems(`{"items":[{"queue":"q","payload":{"a":1,"headers":{"b":"c"}},"headers":` + headers + `}]}`)
	}
	for headers, want := range map[string]string{`null`: "", `{ }`: "", `[]`: "", `[ ]`: "", `{"a.b_c-1":"", "headers":"\u0000é"}`: `{"a.b_c-1":"", "headers":"\u0000é"}`} {
		items, err := scan(headers)
		if err != nil || string(items[0].Headers) != want {
			t.Fatalf("%s: %s, %v", headers, items, err)
		}
		checkContent(t, items[0])
	}
	many := `{"a":""`
	for i := range maxHeaders {
		many += fmt.Sprintf(`,"%d":""`, i)
	}
	for _, headers := range []string{
		`["a"]`, `[[]]`, `[`, `{"a":1}`, `{"a":null}`, `{"":""}`, `{"aB":""}`, `{"queen-x":""}`, `{"a":"","\u0061":""}`, `{"a":"\ud800"}`, `{},"headers":{}`,
		many + "}", `{"` + strings.Repeat("a", 65) + `":""}`, `{"a":"` + strings.Repeat("a", maxHeadersBytes) + `"}`,
	} {
		if _, err := scan(headers); err == nil {
			t.Errorf("accepted %.80s", headers)
		}
	}
}

// PHP encodes an empty map as [].
func TestEmptyArrayAsMap(t *testing.T) {
	t.Parallel()
	var p Parser
	const id = `"00000000-0000-0000-0000-000000000001"`
	const cycle = `{"query_id":` + id + `,"partition_id":` + id
	for _, c := range []struct {
		body     string
		scan     func([]byte) (any, error)
		accepted bool
	}{
		{`{"operations":[{"type":"push","items":[{"queue":"q","payload":1,"transactionId":"a","headers":%s}]}]}`, anyResult(p.ScanTransaction), true},
		{`{"operations":[{"op":"push","queue":"q","txn":"a","payload":"MQ==","delayMs":1,"headers":%s}]}`, anyResult(p.ScanTimers), true},
		{cycle + `,"push_items":[{"queue":"q","payload":1,"headers":%s}]}`, anyResult(p.ScanCycle), true},
		{`{"queue":"q","messages":[{"payload":1,"headers":%s}]}`, anyResult(p.ScanEphemeralPush), true},
		{`{"queue":"q","options":%s,"mode":"merge"}`, anyResult(p.ScanConfigure), true},
		{`{"queue":"q","options":%s}`, anyResult(p.ScanConfigure), true},

		{`{"queue":"q","options":%s,"mode":"replace"}`, anyResult(p.ScanConfigure), false},
		{`{"queue":"q","options":%s}`, anyResult(ScanEphemeralConfig), false},
		{`{"queue":"q","filter":%s}`, anyResult(ScanRedrive), false},
		{cycle + `,"ack":%s}`, anyResult(p.ScanCycle), false},
	} {
		want, err := c.scan(fmt.Appendf(nil, c.body, "{}"))
		if err != nil {
			t.Fatalf("%s with {}: %v", c.body, err)
		}
		if got, err := c.scan(fmt.Appendf(nil, c.body, "[]")); (err == nil) != c.accepted || err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%s with []: got %+v, %v", c.body, got, err)
		}
	}
	if _, err := p.ScanEphemeralPush([]byte(`{"queue":"q","messages":[{"payload":1,"headers":{"a":"b"}}]}`)); err == nil {
		t.Error("an ephemeral message with a header was accepted")
	}
}

func anyResult[T any](scan func([]byte) (T, error)) func([]byte) (any, error) {
	return func(body []byte) (any, error) { return scan(body) }
}
