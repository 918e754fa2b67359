package browse

import (
	"strings"
	"testing"
)

func TestTextMatcher(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("é", 500)
	for _, c := range []struct{ text, payload, excerpt string }{
		{"acme", `{"name":"ACME Ltd"}`, `{"name":"ACME Ltd"}`},
		{"MÜLLER", `"M\u00fcller"`, `"Müller"`},
		{`M\u00fcller`, `"Müller"`, `"Müller"`},
		{"😀", `"\ud83d\ude00"`, `"😀"`},
		{"a/b<c", `"a\/b\u003cc"`, `"a/b<c"`},
		{`C:\new`, `"C:\\new"`, `"C:\new"`},
		{`x\`, `"\ud83dx\\"`, "\"\uFFFDx\\\""},
		{"123", `"İ` + long + "123" + long + `"`, "…" + long[:60] + "123" + long[:136] + "…"},
		{"u00fc", `"M\u00fcller"`, ""},
		{`"order": 123`, `{"order":123}`, `{"order":123}`},
		{`order": 123`, `{"order":123}`, `{"order":123}`},
		{`"order":123`, "{\n\t\"order\" : 123\n}", `{"order":123}`},
		{`  "to": [ "Müller, Jo", 1 ]`, `{"a":"\"","to":["M\u00fcller, Jo",1]}`, `{"a":""","to":["Müller, Jo",1]}`},
		{`"to": "a b"`, `{"to":"ab"}`, ""},
		{"Smith, Jo", `{"to":"Smith,Jo"}`, ""},
		{"Smith,Jo", `{"to":"Smith, Jo"}`, ""},
		{"1 2", `[12]`, ""},
		{"124", `{"order":123}`, ""},
	} {
		if got, found := newTextMatcher(c.text).find([]byte(c.payload)); got != c.excerpt || found != (c.excerpt != "") {
			t.Errorf("%q in %.40s: got %q, %v; want %q", c.text, c.payload, got, found, c.excerpt)
		}
	}
}
