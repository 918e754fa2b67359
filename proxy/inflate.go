package proxy

import (
	"bytes"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"

	"github.com/queengate/queengate/wire"
)

var gzipReaders = sync.Pool{New: func() any { return new(gzip.Reader) }}

// inflate decompresses a gzip body under the size limit and memory budget of a plain one, and releases compressed.
// The request is billed for the inflated size.
func (g *Gateway) inflate(ex *exchange, compressed *bodyBuffer) (*bodyBuffer, *wire.Error) {
	defer compressed.release()
	limit := g.bodyLimit(ex.route, ex.cluster)
	buf := newBodyBuffer(g.budget, ex.load, smallestBody)
	if buf == nil {
		return nil, errBodyBudget
	}
	r := gzipReaders.Get().(*gzip.Reader)
	defer gzipReaders.Put(r)
	err := r.Reset(bytes.NewReader(compressed.b))
	for err == nil {
		if len(buf.b) == cap(buf.b) && !buf.grow() {
			buf.release()
			return nil, errBodyBudget
		}
		var n int
		n, err = r.Read(buf.b[len(buf.b):cap(buf.b)])
		buf.b = buf.b[:len(buf.b)+n]
		if size := int64(len(buf.b)); size > limit.bytes {
			buf.release()
			return nil, g.refuseBody(ex, limit, size)
		}
	}
	if err != io.EOF {
		buf.release()
		return nil, wire.Errorf(wire.InvalidRequest, "the request body is not valid gzip: %v", err)
	}
	ex.bytesIn = max(ex.bytesIn, len(buf.b))
	return buf, nil
}
