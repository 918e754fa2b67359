package httpkit

import (
	"bufio"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"
)

func TestLogsDoNotQuoteAnInvalidRequest(t *testing.T) {
	t.Parallel()
	for _, head := range []string{
		"GET / HTTP/1.1\r\nAuthorization: Bearer qk_secret\r",
		"GET / HTTP/1.1\r\nAuthorization: Bearer \"qk_secret\"\x00",
		"GET / HTTP/1.1\r\nAuthorization Bearer qk_secret",
		"GET / HTTP/1.1\r\nAuthorization: Bearer\r\nqk_secret",
		"GET /\r\nAuthorization: Bearer qk_secret",
	} {
		err := new(fasthttp.RequestHeader).Read(bufio.NewReader(strings.NewReader(head + "\r\nHost: a\r\n\r\n")))
		if err == nil || err == io.EOF {
			t.Fatalf("%q: got %v, want a parse error", head, err)
		}
		var out strings.Builder
		log := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
		ServerLog{log}.Printf("connection %q: %v", "192.0.2.1", err)
		(&Access{Status: 400, Err: HeadError(err).Unwrap()}).Log(log)
		if got := out.String(); strings.Contains(got, "qk_secret") || strings.Count(got, "(redacted)") != 2 || !strings.Contains(got, "192.0.2.1") {
			t.Errorf("%q is logged as:\n%s", head, got)
		}
	}
}
