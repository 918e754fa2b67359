package wire

import (
	"bytes"
	"encoding/json"
	"fmt"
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
	for headers, want := range map[string]string{`null`: "", `{ }`: "", `{"a.b_c-1":"", "headers":"\u0000é"}`: `{"a.b_c-1":"", "headers":"\u0000é"}`} {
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
		`[]`, `{"a":1}`, `{"a":null}`, `{"":""}`, `{"aB":""}`, `{"queen-x":""}`, `{"a":"","\u0061":""}`, `{"a":"\ud800"}`, `{},"headers":{}`,
		many + "}", `{"` + strings.Repeat("a", 65) + `":""}`, `{"a":"` + strings.Repeat("a", maxHeadersBytes) + `"}`,
	} {
		if _, err := scan(headers); err == nil {
			t.Errorf("accepted %.80s", headers)
		}
	}
}
