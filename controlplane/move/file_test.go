package move

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/queengate/queengate/controlplane/move/exportcheck"
	"github.com/queengate/queengate/internal/protocol/movewire"
)

func TestVerifyRefusesEveryTruncationAndAlteration(t *testing.T) {
	t.Parallel()
	var file bytes.Buffer
	chunk := &movewire.Chunk{Table: "kv", Encoding: movewire.EncodingCopy, Columns: make([]movewire.Column, 1)}
	chunk.SetData(append(movewire.AppendCopyRow([]byte(movewire.CopyHeader), [][]byte{[]byte("two\nlines")}), movewire.CopyTrailer...))
	w := &fileWriter{to: &file}
	for _, e := range []entry{{Header: &Header{Cluster: "orders", BrokerTenant: uuid.New()}}, {Chunk: chunk}, {Manifest: &movewire.Manifest{KVVersion: 7}}} {
		if err := w.write(e); err != nil {
			t.Fatal(err)
		}
	}
	whole := file.Bytes()
	if f, err := Verify(bytes.NewReader(whole)); err != nil || f.Cluster != "orders" || f.Manifest.KVVersion != 7 || f.Bytes != int64(len(chunk.Data)) {
		t.Fatalf("got %+v, %v", f, err)
	}
	for i := range whole {
		altered := slices.Clone(whole)
		altered[i] ^= 1
		for how, content := range map[string][]byte{"truncated": whole[:i], "altered": altered, "extended": slices.Insert(slices.Clone(whole), i+1, ' ')} {
			if _, err := Verify(bytes.NewReader(content)); err == nil {
				t.Errorf("a file %s at byte %d passes", how, i)
			}
		}
	}
	if _, err := Verify(strings.NewReader("queengate-export 2\n")); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("a later version: got %v", err)
	}
}

func TestAWriteToAStalledPipeEndsWithItsContext(t *testing.T) {
	t.Parallel()
	reader, writer := io.Pipe()
	defer reader.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := (&fileWriter{to: writer}).writeWithin(ctx, entry{Header: &Header{}}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

// FuzzFile puts any description and data of a chunk into a file with correct checksums, and also appends a correct checksum to any
// bytes. A chunk that Verify accepts can be split into parts that it accepts too.
func FuzzFile(f *testing.F) {
	fixture, err := os.ReadFile("../../test/e2e/testdata/export-v1.qgx")
	if err != nil {
		f.Fatal(err)
	}
	_, err = Verify(bytes.NewReader(fixture), exportcheck.Segments, func(c *movewire.Chunk) error {
		line, data, err := (&movewire.Message{Chunk: c}).Encode()
		f.Add(line, data)
		return err
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, line, data []byte) {
		start := fmt.Appendf(nil, "%s%s\n{\"header\":{\"broker_tenant\":%q}}\n", fileMagic, fileVersion, uuid.Max)
		verify := func(entries ...[]byte) error {
			file := slices.Concat(start, slices.Concat(entries...), []byte("\n{\"manifest\":{}}\n"))
			_, err := Verify(bytes.NewReader(fmt.Appendf(file, fileDigest, sha256.Sum256(file))), exportcheck.Segments)
			return err
		}
		verifyChunk := func(c *movewire.Chunk) error {
			line, data, err := (&movewire.Message{Chunk: c}).Encode()
			return errors.Join(err, verify(line, data))
		}
		_ = verify(line, data)        // it must only return
		m, _ := movewire.Decode(line) // its checksum is that of other data
		if m == nil || m.Chunk == nil {
			return
		}
		if m.Chunk.SetData(data); verifyChunk(m.Chunk) == nil {
			if err := m.Chunk.Split(100, verifyChunk); err != nil {
				t.Error(err)
			}
		}
	})
}
