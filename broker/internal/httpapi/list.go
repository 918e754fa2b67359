package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/queengate/queengate/internal/network/httpkit"
)

// maxListMemory is how much of a List stays in memory.
const maxListMemory = 1 << 20

// List collects the JSON of a list that has no size limit, such as all partitions of a queue. Beyond maxListMemory it
// continues in a temporary file. Writing straight to the client instead would hold a database connection for as long as
// the client takes, and could not report an error. Call Close when the handler returns.
type List struct {
	log       *slog.Logger
	buf       []byte
	file      *os.File // holds what precedes buf
	fileBytes int64
	inMemory  bool // no file could be created
	needComma bool
	err       error
}

// NewList returns an empty list.
func NewList(log *slog.Logger) *List { return &List{log: log} }

// Add appends an element, after a comma if it follows another. An error is reported when the list is sent.
func (l *List) Add(v any) {
	if l.err != nil {
		return
	}
	raw, err := json.Marshal(v)
	if l.needComma {
		l.buf = append(l.buf, ',')
	}
	l.buf, l.needComma, l.err = append(l.buf, raw...), true, err
	if err == nil && len(l.buf) >= maxListMemory && !l.inMemory {
		l.err = l.flush()
	}
}

// AddRaw appends JSON text as it is. The next element gets no comma.
func (l *List) AddRaw(text string) {
	if l.err == nil {
		l.buf, l.needComma = append(l.buf, text...), false
	}
}

func (l *List) flush() (err error) {
	if l.file == nil {
		if l.file, err = createUnlinked(); err != nil {
			l.log.Warn("cannot create a temporary file; building a long list in memory. Set TMPDIR to a writable folder", "err", err)
			l.inMemory = true
			return nil
		}
	}
	n, err := l.file.Write(l.buf)
	l.buf, l.fileBytes = l.buf[:0], l.fileBytes+int64(n)
	return err
}

// createUnlinked returns a file that disappears when it is closed or the process ends.
func createUnlinked() (*os.File, error) {
	f, err := os.CreateTemp("", "queengate-list-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Close releases the list's file, unless a response has taken it over.
func (l *List) Close() {
	if l.file != nil {
		_ = l.file.Close() // its content is discarded
		l.file = nil
	}
}

// ListField marks where JSONWithList inserts the list.
type ListField struct{}

// listMark cannot occur inside a JSON string, where its quotes would be escaped.
const listMark = `{"":"list"}`

// MarshalJSON implements json.Marshaler.
func (ListField) MarshalJSON() ([]byte, error) { return []byte("[" + listMark + "]"), nil }

// JSONWithList responds 200 with v, which is or contains one ListField, and l as that array.
func (x *Exchange) JSONWithList(v any, l *List) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode response of %s: %w", x.Route.Pattern, err)
	}
	before, after, _ := bytes.Cut(raw, []byte(listMark))
	return x.ReplyList(before, l, after)
}

// ReplyList responds 200 with l between two pieces of JSON text.
func (x *Exchange) ReplyList(before []byte, l *List, after []byte) error {
	if l.err != nil {
		return fmt.Errorf("build response of %s: %w", x.Route.Pattern, l.err)
	}
	size := len(before) + int(l.fileBytes) + len(l.buf) + len(after)
	if l.file == nil {
		x.ReplySized(size, func(dst []byte) []byte { return append(append(append(dst, before...), l.buf...), after...) })
		return nil
	}
	x.Ctx.SetContentType(httpkit.ContentTypeJSON)
	x.Ctx.Response.SetBodyStream(newFileBody(before, l, after), size)
	l.file = nil
	return nil
}

// fileBody is a response whose middle is in a file. fasthttp closes it when the response is sent or replaced.
type fileBody struct {
	io.Reader
	io.Closer
	open func() io.Reader // reads from the start
}

func newFileBody(before []byte, l *List, after []byte) *fileBody {
	file, size, end := l.file, l.fileBytes, append(l.buf, after...)
	open := func() io.Reader {
		return io.MultiReader(bytes.NewReader(before), io.NewSectionReader(file, 0, size), bytes.NewReader(end))
	}
	return &fileBody{open(), file, open}
}

// ResponseSize returns the length of the response's body. Unlike Response.Body, it does not read a List into memory.
func (x *Exchange) ResponseSize() int {
	if x.Ctx.Response.IsBodyStream() {
		return x.Ctx.Response.Header.ContentLength()
	}
	return len(x.Ctx.Response.Body())
}

// CopyResponse returns a copy of the response's body.
func (x *Exchange) CopyResponse() ([]byte, error) {
	f, ok := x.Ctx.Response.BodyStream().(*fileBody)
	if !ok {
		return bytes.Clone(x.Ctx.Response.Body()), nil
	}
	body := make([]byte, x.ResponseSize())
	if _, err := io.ReadFull(f.open(), body); err != nil {
		return nil, fmt.Errorf("read response of %s: %w", x.Route.Pattern, err)
	}
	return body, nil
}

// DiscardResponse frees the response's body.
func (x *Exchange) DiscardResponse() {
	_ = x.Ctx.Response.CloseBodyStream() // its content is discarded
	x.Ctx.Response.ReleaseBody(0)
}
