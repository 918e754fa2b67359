package kafka

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

const (
	lz4LegacyMagic    = "\x02\x21\x4c\x18"
	lz4SkippableFrame = "\x50\x2a\x4d\x18\x01\x00\x00\x00x"
)

func lz4Frame(t testing.TB, data []byte, options ...lz4.Option) []byte {
	var out bytes.Buffer
	w := lz4.NewWriter(&out)
	if err := w.Apply(options...); err != nil {
		t.Fatal(err)
	}
	_, _ = w.Write(data)
	w.Close()
	return out.Bytes()
}

func inflateAll(codec int16, data []byte) (out []byte, reserved int, _ *wire.Error) {
	dst := newScripted(nil).NewBuffer(1)
	defer dst.Release()
	err := inflate(dst, codec, data, 8<<20)
	return bytes.Clone(dst.Bytes), cap(dst.Bytes), err
}

func TestOnlyStandardLZ4FramesAreDecoded(t *testing.T) {
	t.Parallel()
	data := bytes.Repeat([]byte("several blocks "), 10_000)
	legacy := bytes.Repeat([]byte(lz4LegacyMagic), 4<<20)
	refused := map[string][]byte{
		"legacy magic numbers":    legacy,
		"a legacy frame":          lz4Frame(t, data, lz4.LegacyOption(true)),
		"after a skippable frame": slices.Concat([]byte(lz4SkippableFrame), legacy),
	}
	for name, options := range map[string][]lz4.Option{
		"no checksum":     {lz4.ChecksumOption(false)},
		"block checksums": {lz4.BlockChecksumOption(true), lz4.BlockSizeOption(lz4.Block64Kb)},
		"a content size":  {lz4.SizeOption(uint64(len(data)))},
	} {
		valid := lz4Frame(t, data, options...)
		if got, _, err := inflateAll(codecLZ4, slices.Concat(valid, valid)); err != nil || !bytes.Equal(got, slices.Concat(data, data)) {
			t.Errorf("two frames with %s: %d bytes, error %v", name, len(got), err)
		}
		refused["after a frame with "+name] = slices.Concat(valid, legacy)
	}
	for name, input := range refused {
		if got, _, err := inflateAll(codecLZ4, input); err == nil || !strings.Contains(err.Detail, "standard lz4 frame") || len(got) > 0 {
			t.Errorf("%s: %d bytes, error %v", name, len(got), err)
		}
	}
}

// No limit on the output stops these inputs, so the decoders must neither recurse nor allocate for each frame.
func TestFramesWithoutOutputReserveNoMemory(t *testing.T) {
	t.Parallel()
	_, least, _ := inflateAll(codecLZ4, nil)
	for name, c := range map[string]struct {
		codec int16
		frame string
	}{
		"gzip":            {codecGzip, string(compressed(nil)["gzip"].data)},
		"lz4":             {codecLZ4, string(lz4Frame(t, nil, lz4.BlockSizeOption(lz4.Block64Kb)))},
		"zstd":            {codecZstd, "\x28\xb5\x2f\xfd\x00\x68\x01\x00\x00"}, // with the largest window
		"skippable zstd":  {codecZstd, lz4SkippableFrame},                      // both formats have this frame
		"declared snappy": {codecSnappy, "\xff\xff\xff\x03"},
	} {
		count := 10_000
		if c.codec == codecSnappy {
			count = 1
		}
		if got, reserved, err := inflateAll(c.codec, bytes.Repeat([]byte(c.frame), count)); len(got) > 0 || reserved > least || (err != nil) != (c.codec == codecSnappy) {
			t.Errorf("%s: %d bytes in a buffer of %d, error %v", name, len(got), reserved, err)
		}
	}
}

// FuzzBatch sends any batch with its length and checksum corrected. The batch is either refused for good or pushed whole, in a
// form that a fetch can read.
func FuzzBatch(f *testing.F) {
	r := kmsg.Record{Key: []byte("k"), Value: []byte{0xff}, Headers: []kmsg.Header{{Key: "h", Value: []byte("v")}, {Key: "h"}}}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	plain := r.AppendTo(records(`{"a":1}`))
	for _, c := range compressed(plain) {
		f.Add(batchOf(-1, c.codec, 2, c.data))
		f.Add(batchOf(-1, c.codec, 4, slices.Concat(c.data, c.data)))
	}
	f.Add(batchOf(-1, codecLZ4, 2, slices.Concat(lz4Frame(f, plain, lz4.ChecksumOption(false)), []byte(lz4SkippableFrame+lz4LegacyMagic))))
	f.Fuzz(func(t *testing.T, input []byte) {
		var b kmsg.RecordBatch
		if input = bytes.Clone(input); len(input) >= kafkawire.BatchHeaderBytes {
			binary.BigEndian.PutUint32(input[kafkawire.BatchLengthEnd-4:], uint32(len(input)-kafkawire.BatchLengthEnd))
			binary.BigEndian.PutUint32(input[kafkawire.BatchCRCEnd-4:], crc32.Checksum(input[kafkawire.BatchCRCEnd:], kafkawire.Castagnoli))
			_ = b.ReadFrom(input) // the length is right
		}
		s := newScripted(unavailable)
		err := s.produceOne(t, input)
		if len(s.pushes) == 0 {
			if err == nil || err == kerr.NotEnoughReplicas && b.ProducerID < 0 {
				t.Fatalf("a batch that was not pushed gets %v", err)
			}
			return
		}
		contents := s.pushes[0][0].Contents
		if len(contents) != int(b.NumRecords) {
			t.Fatalf("pushed %d of %d records", len(contents), b.NumRecords)
		}
		for _, content := range contents {
			if _, err := kafkawire.ReadContent(content, 0, new(kmsg.Record)); err != nil {
				t.Fatalf("%q: %v", content, err)
			}
		}
	})
}
