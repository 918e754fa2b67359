package wire

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func TestKVAndTimerErrorsRepeatTheirTextAsDetail(t *testing.T) {
	const put, text = `{"op":"put","ns":"n","key":"k","value":1`, "the text"
	parse := func(request string) error { return parserOf(t, request)(new(Parser)) }
	large := `{"op":"put","ns":"n","key":"k","ttlSeconds":1,"value":"` + strings.Repeat("x", 2<<20) + `"}`
	for name, tt := range map[string]struct {
		err    error
		detail string
	}{
		"a put without an expiry": {parse(`POST /kv [` + put + `}]`), text},
		"a large value":           {parse(`POST /kv [` + large + `]`), text},
		"a malformed timer":       {parse(`POST /timers [{"op":"schedule"}]`), text},
		"a paused store":          {&Error{Code: KVDisabled}, text},
		"a distant timer":         {&Error{Code: TimerHorizonExceeded}, text},
		"a transaction":           {parse(`POST /transaction {"operations":[],"kv":[` + put + `}]}`), "kv_expiry_not_specified"},
		"a push":                  {parse(`POST /push {}`), ""},
	} {
		body := AsError(tt.err).AppendJSON(nil, "id")
		var got struct{ Error, Detail string }
		if err := json.Unmarshal(body, &got); err != nil {
			t.Fatal(err)
		}
		if tt.detail == text {
			tt.detail = got.Error
		}
		if got.Detail != tt.detail || bytes.Count(body, []byte(`"detail":`)) > 1 {
			t.Errorf("%s: got %s, want the detail %q", name, body, tt.detail)
		}
	}
}
