package httpapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"
)

func TestJSONVerbatimKeepsEveryByteOfAPayload(t *testing.T) {
	t.Parallel()
	type row struct {
		Omitted []int    `json:"omitted,omitempty"`
		Data    Raw      `json:"data"`
		Note    Optional `json:"note"`
	}
	payloads := []string{
		"{ \"a\" : 1.10e+2,\n\"a\": \"<\\u0041&\u2028>\" }", `null`, `12345678901234567890,"headers":{"k":"v"}`,
		`"` + strings.Repeat("x", maxPooledResponse) + `"`,
	}
	rows := []row{{Note: "<null>\xff"}}
	want := "[{\"data\":null,\"note\":\"<null>\uFFFD\"}"
	for _, p := range payloads {
		rows = append(rows, row{Data: Raw(p)})
		want += fmt.Sprintf(`,{"data":%s,"note":null}`, p)
		x := &Exchange{Ctx: &fasthttp.RequestCtx{}}
		if err := x.JSONVerbatim(rows); err != nil {
			t.Fatal(err)
		}
		if got := string(x.Ctx.Response.Body()); got != want+"]" {
			t.Errorf("got %.300s, want %.300s]", got, want)
		}
	}
}
