package kafka

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/queengate/queengate/proxy/internal/capacity"
	"github.com/queengate/queengate/wire"
)

// The compression types of a record batch.
const (
	codecNone = iota
	codecGzip
	codecSnappy
	codecLZ4
	codecZstd
)

// maxZstdWindow is what zstd uses up to level 19.
const maxZstdWindow = 8 << 20

var (
	gzipReaders = sync.Pool{New: func() any { return new(gzip.Reader) }}
	lz4Readers  = sync.Pool{New: func() any { return lz4.NewReader(nil) }}
	zstdReaders = sync.Pool{New: func() any {
		z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindow))
		if err != nil {
			panic(err) // the options are valid constants
		}
		return z
	}}
)

// inflate decompresses data into the empty buffer dst, up to limit bytes. It trusts no declared size beyond the limit.
func inflate(dst *capacity.Buffer, codec int16, data []byte, limit int) *wire.Error {
	var from io.Reader
	var err error
	switch input := bytes.NewReader(data); codec {
	case codecSnappy:
		return inflateSnappy(dst, data, limit)
	case codecGzip:
		z := gzipReaders.Get().(*gzip.Reader)
		defer gzipReaders.Put(z)
		from, err = z, z.Reset(input)
	case codecLZ4:
		if err := checkLZ4Frames(data); err != nil {
			return cannotInflate(err)
		}
		z := lz4Readers.Get().(*lz4.Reader)
		defer lz4Readers.Put(z)
		z.Reset(input)
		from = z
	default:
		z := zstdReaders.Get().(*zstd.Decoder)
		defer zstdReaders.Put(z)
		from, err = z, z.Reset(input)
	}
	for err == nil {
		if len(dst.Bytes) == cap(dst.Bytes) && !dst.Grow() {
			return errNoMemory
		}
		var n int
		n, err = from.Read(dst.Bytes[len(dst.Bytes):cap(dst.Bytes)])
		if dst.Bytes = dst.Bytes[:len(dst.Bytes)+n]; len(dst.Bytes) > limit {
			return ErrTooLarge
		}
	}
	if err != io.EOF {
		return cannotInflate(err)
	}
	return nil
}

func cannotInflate(err error) *wire.Error {
	return wire.Errorf(wire.InvalidRequest, "cannot decompress the record batch: %v", err)
}

// The standard LZ4 frame: its magic number, the bits of the flag byte that follows, and the length in a block's header.
const (
	lz4Magic           = "\x04\x22\x4d\x18"
	lz4ContentChecksum = 0x04
	lz4ContentSize     = 0x08
	lz4BlockChecksum   = 0x10
	lz4BlockLength     = 1<<31 - 1
)

// checkLZ4Frames refuses everything but whole standard frames, the only kind that Kafka uses. The decoder also accepts legacy
// frames, and recurses once for each: enough of them overflow the stack, which ends the process.
func checkLZ4Frames(data []byte) error {
	r := kbin.Reader{Src: data}
	skipIf := func(present bool, n int) {
		if present {
			r.Span(n)
		}
	}
	for len(r.Src) > 0 {
		if string(r.Span(len(lz4Magic))) != lz4Magic {
			return errors.New("only the standard lz4 frame format is supported")
		}
		flags := r.Int8()
		r.Span(2) // the block size and the header's checksum; the decoder refuses a dictionary id
		skipIf(flags&lz4ContentSize != 0, 8)
		for header := r.Span(4); r.Ok() && binary.LittleEndian.Uint32(header) != 0; header = r.Span(4) {
			r.Span(int(binary.LittleEndian.Uint32(header) & lz4BlockLength))
			skipIf(flags&lz4BlockChecksum != 0, 4)
		}
		skipIf(flags&lz4ContentChecksum != 0, 4)
	}
	if !r.Ok() {
		return io.ErrUnexpectedEOF
	}
	return nil
}

// maxSnappyRatio is above what snappy can reach: a copy of 3 bytes yields at most 64.
const maxSnappyRatio = 22

// Java's snappy library writes a header of 16 bytes, and then blocks that each follow their length.
const xerialMagic, xerialHeaderBytes = "\x82SNAPPY\x00", 16

func inflateSnappy(dst *capacity.Buffer, data []byte, limit int) *wire.Error {
	if len(data) < xerialHeaderBytes || !bytes.HasPrefix(data, []byte(xerialMagic)) {
		return inflateSnappyBlock(dst, data, limit)
	}
	for blocks := (kbin.Reader{Src: data[xerialHeaderBytes:]}); len(blocks.Src) > 0; {
		if err := inflateSnappyBlock(dst, blocks.Bytes(), limit); err != nil {
			return err
		}
	}
	return nil
}

func inflateSnappyBlock(dst *capacity.Buffer, block []byte, limit int) *wire.Error {
	size, err := snappy.DecodedLen(block)
	if err != nil {
		return cannotInflate(err)
	}
	if size <= limit && size > maxSnappyRatio*len(block) {
		return cannotInflate(snappy.ErrCorrupt) // before a few bytes reserve the whole limit
	}
	if err := makeRoom(dst, size, limit); err != nil {
		return err
	}
	end := len(dst.Bytes) + size
	if _, err := snappy.Decode(dst.Bytes[len(dst.Bytes):end], block); err != nil {
		return cannotInflate(err)
	}
	dst.Bytes = dst.Bytes[:end]
	return nil
}

// makeRoom grows buf for n more bytes, unless it would then hold more than limit.
func makeRoom(buf *capacity.Buffer, n, limit int) *wire.Error {
	if len(buf.Bytes)+n > limit {
		return ErrTooLarge
	}
	for len(buf.Bytes)+n > cap(buf.Bytes) {
		if !buf.Grow() {
			return errNoMemory
		}
	}
	return nil
}

func appendWithin(buf *capacity.Buffer, p []byte, limit int) *wire.Error {
	err := makeRoom(buf, len(p), limit)
	if err == nil {
		buf.Bytes = append(buf.Bytes, p...)
	}
	return err
}
