package edge

import (
	"bufio"
	"bytes"
	"net/http"
	"reflect"
	"strings"
	"testing"
)

func FuzzHost(f *testing.F) {
	for _, s := range []string{
		"acme.example.com", "ACME.Example.COM:443", "acme.", "acme..b", "[::1]:80", "[::ffff:1.2.3.4]", "127.0.0.1", "a b", "a@b",
		"acme.example.com:", "acme:99999999", "", ".", "[", "[]", "[.0]", "xn--a", "acme\x00", strings.Repeat("a", 64), strings.Repeat("a.", 130),
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, host string) {
		got, ok := AppendHost(nil, []byte(host))
		if !ok {
			return
		}
		if strings.ToLower(string(got)) != string(got) || len(got) == 0 || bytes.ContainsAny(got, "[]@/ \t\x00") {
			t.Errorf("%q became %q", host, got)
		}
		form := string(got)
		if strings.Contains(form, ":") {
			form = "[" + form + "]"
		}
		again, ok := AppendHost(nil, []byte(form))
		if !ok || !bytes.Equal(again, got) {
			t.Errorf("%q became %q, and that %q", host, got, again)
		}
		if !strings.HasPrefix(strings.ToLower(strings.TrimPrefix(host, "[")), string(got)) {
			t.Errorf("%q became %q, which it does not begin with", host, got)
		}
	})
}

// FuzzHeaders compares with net/http: a header block that is accepted must not mean another message there.
func FuzzHeaders(f *testing.F) {
	for _, s := range []string{
		"Host: a\r\n\r\n", "Host: a\r\nContent-Length: 5\r\n\r\n", "Host: a\r\nTransfer-Encoding: chunked\r\n\r\n",
		"Host: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n", "Host: a\r\nX: b\r\n c\r\n\r\n", "Host : a\r\n\r\n",
		"Host: a\r\nhost: b\r\n\r\n", "Host: a\nX: b\r\n\r\n", "Host: a\r\nTrailer: X\r\n\r\n", "Host: a\r\nAuthorization: x\r\nauthorization: y\r\n\r\n",
		"Host: a\r\nContent-Length: 0\r\n\r\n", "Host: a\r\nContent-Length: 00007\r\n\r\n", "Host: a\r\nTransfer-Encoding: \tchunked \r\n\r\n",
		"Host: a\r\nTransfer-Encoding: xchunked\r\n\r\n", "Host: a\r\n\x0bContent-Length: 5\r\n\r\n", "Host: a\r\nContent_Length: 5\r\n\r\n",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, block string) {
		h, e := ParseHeaders([]byte(block), true, 100)
		if e != nil || !strings.HasSuffix(block, "\r\n\r\n") || strings.Index(block, "\r\n\r\n") != len(block)-4 {
			return
		}
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader("POST / HTTP/1.1\r\n" + block)))
		if err != nil {
			return // stricter than we are: no other meaning
		}
		if r.Host != string(h.Host) && len(h.Host) > 0 {
			t.Errorf("host %q, net/http %q", h.Host, r.Host)
		}
		if framed := r.ContentLength > 0 || reflect.DeepEqual(r.TransferEncoding, []string{"chunked"}); framed != h.HasBody {
			t.Errorf("framed %v, net/http: length %d encoding %v", h.HasBody, r.ContentLength, r.TransferEncoding)
		}
		if got := r.Header.Values("Authorization"); len(got) > 1 || len(got) == 1 && got[0] != string(h.Authorization) {
			t.Errorf("credential %q, net/http %q", h.Authorization, got)
		}
		if len(r.Trailer) > 0 {
			t.Errorf("net/http sees trailers %v", r.Trailer)
		}
	})
}
