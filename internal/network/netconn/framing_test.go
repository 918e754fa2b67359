package netconn

import (
	"bufio"
	"io"
	"net/http/httputil"
	"slices"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/wire"
)

const chunkedHead = "POST / HTTP/1.1\r\nHost: a\r\ntransfer-Encoding: chunked\r\n\r\n"

var chunkedBodies = map[string]*wire.Error{
	"2\r\n\x00\n\r\n0\r\n\r\n":                 nil,
	"1;a;b=c;d=\"e\\\" \"\r\nx\r\n0;z\r\n\r\n": nil,
	"1;a=\x00\r\nx\r\n0\r\n\r\n":               errChunkExtension,
	"1;a=\"b\r\nx\r\n0\r\n\r\n":                errChunkExtension,
	"0x1\r\nx\r\n0\r\n\r\n":                    errChunkExtension,
	"1\nx\r\n0\r\n\r\n":                        errChunk,
	"1\r\nxy\r\n0\r\n\r\n":                     errChunk,
	"-1\r\n":                                   errChunk,
	"ffffffffffffffffff\r\n":                   errChunk,
	"0\r\nA: b\r\n\r\n":                        errTrailer,

	"1" + strings.Repeat(" ", 2000):              errChunkExtensions,
	strings.Repeat("1;abcdefghi\r\nx\r\n", 2000): errChunkExtensions,
}

func scanInReads(stream string, size int) (f framing) {
	for read := range slices.Chunk([]byte(stream), size) {
		if f.scan(read) < len(read) {
			break
		}
	}
	return f
}

func TestChunkFraming(t *testing.T) {
	t.Parallel()
	// The body of an earlier request may look like anything.
	const earlier = "POST / HTTP/1.1\r\nContent-Length: 33\r\n\r\nTransfer-Encoding: chunked\r\n\r\n?\r\n"
	for body, want := range chunkedBodies {
		for _, size := range []int{1, 7, 1 << 20} {
			if got := scanInReads(earlier+chunkedHead+body, size).err; got != want {
				t.Errorf("%.30q in reads of %d: got %v, want %v", body, size, got, want)
			}
		}
	}
}

func TestOnlyRepeatedContentTypesAreRenamed(t *testing.T) {
	t.Parallel()
	const (
		head = "POST / HTTP/1.1\r\nContent-Type: a\r\nHost: a\r\ncontent-typ_: b\r\nContent-Typ_: c\r\n"
		body = "Content-Type: d\r\nContent-Type: e"
		want = head + "Content-Length: 32\r\n\r\n" + body + head + "Transfer-Encoding: chunked\r\n\r\n20\r\n" + body + "\r\n0\r\n\r\n" + head
	)
	for size := 1; size <= len(want); size++ {
		var f framing
		var got []byte
		for read := range slices.Chunk([]byte(strings.ReplaceAll(want, "_", "e")), size) {
			got = append(got, read[:f.scan(read)]...)
		}
		if string(got) != want {
			t.Fatalf("in reads of %d: got %q", size, got)
		}
	}
}

// FuzzChunks checks that the result does not depend on read sizes, and that an accepted body has valid framing and
// the same content as in net/http.
func FuzzChunks(f *testing.F) {
	for body := range chunkedBodies {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		stream := chunkedHead + body
		whole := scanInReads(stream, len(stream))
		if split := scanInReads(stream, 1); split.err != whole.err {
			t.Fatalf("in one read %v, byte by byte %v", whole.err, split.err)
		}
		var req fasthttp.Request
		r := bufio.NewReaderSize(strings.NewReader(stream), len(stream))
		if whole.err != nil || req.ReadLimitBody(r, 1<<20) != nil {
			return
		}
		used := stream[:len(stream)-r.Buffered()]
		if end := scanInReads(used, 3); end.next != headerLine || end.skip != 0 || end.partial != nil {
			t.Errorf("fasthttp ends the request where the validator is at %+v", end)
		}
		if strings.Count(used, "\x00") != strings.Count(string(req.Body()), "\x00") {
			t.Error("accepted NUL in the framing")
		}
		if want, err := io.ReadAll(httputil.NewChunkedReader(strings.NewReader(body))); err == nil && string(want) != string(req.Body()) {
			t.Errorf("body %q, net/http reads %q", req.Body(), want)
		}
	})
}

func FuzzRequestLine(f *testing.F) {
	for _, version := range []string{"HTTP/1.1", "HTTP/1.0", "HTTP/2.0", "HTTP/0.9", "HTTP/1.10", "http/1.1", ""} {
		f.Add("GET / " + version)
	}
	f.Fuzz(func(t *testing.T, line string) {
		var h fasthttp.RequestHeader
		if strings.Contains(line, "\n") || h.Read(bufio.NewReader(strings.NewReader(line+"\r\nHost: a\r\n\r\n"))) != nil {
			return
		}
		supported := strings.HasSuffix(line, " HTTP/1.1") || strings.HasSuffix(line, " HTTP/1.0")
		if e := CheckVersion(&h); (e == nil) != supported {
			t.Errorf("%q: %v", line, e)
		}
	})
}
