package netconn

import (
	"bytes"
	"net"
	"regexp"
	"strconv"

	"github.com/valyala/fasthttp"

	"github.com/queengate/queengate/wire"
)

// Limits of chunk framing, which does not count towards the size of a body.
const (
	maxChunkLine       = 1 << 10
	maxChunkExtensions = 16 << 10 // in one request
)

var (
	errVersion         = badFraming("unsupported HTTP version: use HTTP/1.1 or HTTP/1.0")
	errChunk           = badFraming("invalid chunk size or chunk terminator")
	errChunkExtension  = badFraming("invalid chunk extension")
	errChunkExtensions = badFraming("chunk extensions are too large: at most 1 KiB per chunk and 16 KiB per request")
	errTrailer         = badFraming("trailers are not accepted")
)

func badFraming(detail string) *wire.Error {
	return &wire.Error{Code: wire.InvalidRequest, Detail: detail, Close: true}
}

// The grammar of chunk extensions (RFC 9112, section 7.1.1).
const (
	tokenPattern  = "[-!#$%&'*+.^_`|~0-9A-Za-z]+"
	quotedPattern = `"([^"\\\x00-\x08\x0a-\x1f\x7f]|\\[^\x00-\x08\x0a-\x1f\x7f])*"`
)

var chunkExtensions = regexp.MustCompile(
	`^([ \t]*;[ \t]*` + tokenPattern + `([ \t]*=[ \t]*(` + tokenPattern + `|` + quotedPattern + `))?)*[ \t]*$`,
)

// CheckVersion refuses requests other than HTTP/1.0 and HTTP/1.1, which fasthttp would serve as HTTP/1.0.
func CheckVersion(h *fasthttp.RequestHeader) *wire.Error {
	if h.IsHTTP11() || string(h.Protocol()) == "HTTP/1.0" {
		return nil
	}
	return errVersion
}

// FramingError returns the invalid chunk framing that ended reading from c, or nil. fasthttp does not pass it on.
func FramingError(c net.Conn) *wire.Error {
	if h, ok := From(c); ok {
		return h.framing.err
	}
	return nil
}

// framing validates chunked bodies in the bytes that a server reads. fasthttp skips chunk extensions of any size and
// content and offers no hook, so this follows the stream just enough to find them. Apart from ending a stream, it
// changes only the name of a repeated Content-Type header.
type framing struct {
	next       lineKind
	partial    []byte // start of a line that continues in the next read; for headers, the server's limit bounds it
	skip       uint64 // body bytes before the next line
	length     uint64 // Content-Length of the current request
	chunked    bool
	hasType    bool // the current request has had a Content-Type header
	extensions int  // bytes in the current request
	err        *wire.Error
}

type lineKind uint8

const (
	headerLine lineKind = iota
	chunkSizeLine
	chunkEndLine
	bodyEndLine
)

// scan returns how many bytes of p are valid. If that is not all, err is set.
func (f *framing) scan(p []byte) int {
	for at := 0; at < len(p); {
		if f.skip > 0 {
			n := min(f.skip, uint64(len(p)-at))
			f.skip, at = f.skip-n, at+int(n)
			continue
		}
		line := p[at:]
		end := bytes.IndexByte(line, '\n')
		if end >= 0 {
			line = line[:end]
		}
		if f.next != headerLine && len(f.partial)+len(line) > maxChunkLine {
			f.err = errChunkExtensions
			return at
		}
		if f.hasType && f.next == headerLine {
			renameContentType(f.partial, line)
		}
		if end < 0 {
			f.partial = append(f.partial, line...)
			break
		}
		if f.partial != nil {
			line, f.partial = append(f.partial, line...), nil
		}
		if f.err = f.line(line); f.err != nil {
			return at
		}
		at += end + 1
	}
	return len(p)
}

func (f *framing) line(line []byte) *wire.Error {
	line, crlf := bytes.CutSuffix(line, []byte{'\r'})
	switch {
	case f.next == headerLine:
		f.header(line)
	case !crlf, f.next == chunkEndLine && len(line) > 0:
		return errChunk
	case f.next == chunkSizeLine:
		return f.chunkSize(line)
	case f.next == chunkEndLine:
		f.next = chunkSizeLine
	case len(line) > 0:
		return errTrailer
	default:
		*f = framing{}
	}
	return nil
}

func (f *framing) header(line []byte) {
	switch {
	case len(line) == 0 && f.chunked:
		f.next = chunkSizeLine
	case len(line) == 0:
		*f = framing{skip: f.length}
	default:
		if value, ok := headerValue(line, "content-length:"); ok {
			f.length, _ = strconv.ParseUint(string(value), 10, 63) // the server refuses an invalid one
		} else if value, ok := headerValue(line, "transfer-encoding:"); ok {
			f.chunked = f.chunked || !bytes.EqualFold(value, []byte("identity"))
		} else if _, ok := headerValue(line, "content-type:"); ok {
			f.hasType = true
		}
	}
}

// renameContentType changes a header line that begins with Content-Type to Content-Typ_. fasthttp refuses two different values,
// which clients send by adding to their library's default, and no handler reads the header. The server has already read
// start, so only rest can change.
func renameContentType(start, rest []byte) {
	name := []byte("content-type")
	n := len(name) - len(start)
	if n > 0 && n <= len(rest) && bytes.EqualFold(start, name[:len(start)]) && bytes.EqualFold(rest[:n], name[len(start):]) {
		rest[n-1] = '_'
	}
}

func headerValue(line []byte, name string) ([]byte, bool) {
	n := len(name)
	if len(line) < n || line[n-1] != ':' || !bytes.EqualFold(line[:n], []byte(name)) {
		return nil, false
	}
	return bytes.TrimSpace(line[n:]), true
}

func (f *framing) chunkSize(line []byte) *wire.Error {
	extensions := bytes.TrimLeft(line, "0123456789abcdefABCDEF")
	size, err := strconv.ParseUint(string(line[:len(line)-len(extensions)]), 16, 63)
	f.extensions += len(extensions)
	switch {
	case err != nil:
		return errChunk
	case f.extensions > maxChunkExtensions:
		return errChunkExtensions
	case len(extensions) > 0 && !chunkExtensions.Match(extensions):
		return errChunkExtension
	case size == 0:
		f.next = bodyEndLine
	default:
		f.next, f.skip = chunkEndLine, size
	}
	return nil
}
