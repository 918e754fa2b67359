package move

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/protocol/movewire"
)

// The format of an export file: docs/reference/export-format.md. Later releases must keep reading every version.
const (
	fileMagic   = "queengate-export "
	fileVersion = "1"
	fileDigest  = "sha256 %x\n"

	maxLineBytes     = 16 << 20
	maxFileDataBytes = 256 << 20
)

// Header describes an exported cluster.
type Header struct {
	Cluster      string    `json:"cluster"`
	Tenant       string    `json:"tenant"`
	Plan         string    `json:"plan"`
	BrokerTenant uuid.UUID `json:"broker_tenant"`
	KeyIDs       []string  `json:"key_ids"` // of the source's encryption keys
	Release      string    `json:"release"`
	CreatedAt    time.Time `json:"created_at"`
}

// entry is one line of a file. Exactly one field is set.
type entry struct {
	Header   *Header            `json:"header,omitzero"`
	Chunk    *movewire.Chunk    `json:"chunk,omitzero"`
	Manifest *movewire.Manifest `json:"manifest,omitzero"`
}

// fileWriter writes a header, chunks and a manifest, in that order.
type fileWriter struct {
	to     io.Writer
	digest hash.Hash
}

func (w *fileWriter) write(e entry) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	parts := [][]byte{append(line, '\n')}
	switch {
	case e.Header != nil:
		w.digest = sha256.New()
		parts = [][]byte{[]byte(fileMagic + fileVersion + "\n"), parts[0]}
	case e.Chunk != nil:
		parts = append(parts, e.Chunk.Data, []byte{'\n'})
	}
	for _, part := range parts {
		if _, err := io.MultiWriter(w.to, w.digest).Write(part); err != nil {
			return err
		}
	}
	if e.Manifest != nil {
		_, err = fmt.Fprintf(w.to, fileDigest, w.digest.Sum(nil))
	}
	return err
}

// writeWithin is write that returns when ctx ends, so that a pipe which nobody reads cannot prolong the cluster's pause. The
// writer must not be used after an error.
func (w *fileWriter) writeWithin(ctx context.Context, e entry) error {
	done := make(chan error, 1)
	go func() { done <- w.write(e) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// File is what a complete and unaltered export file holds, besides its chunks.
type File struct {
	Header
	Manifest movewire.Manifest
	Bytes    int64 // of the chunks' data
	digest   []byte
}

var errTruncated = errors.New("it is truncated")

// fileReader hashes what it reads.
type fileReader struct {
	from   *bufio.Reader
	digest hash.Hash
}

// readFile calls each for every chunk, and then checks the file's checksum. It holds one chunk in memory.
func readFile(from io.Reader, each func(*movewire.Chunk) error) (*File, error) {
	r := &fileReader{bufio.NewReader(from), sha256.New()}
	if start, _ := r.from.Peek(len(fileMagic)); string(start) != fileMagic {
		return nil, errors.New("it is not a Queengate export")
	}
	line, err := r.line()
	if err != nil {
		return nil, err
	}
	if version := strings.TrimSpace(string(line[len(fileMagic):])); version != fileVersion {
		return nil, fmt.Errorf("its format version is %.20q, but this release reads only version %s; upgrade Queengate", version, fileVersion)
	}
	var f *File
	for {
		e, err := r.entry()
		switch {
		case err != nil:
			return nil, err
		case f == nil && e.Header != nil:
			f = &File{Header: *e.Header}
		case f != nil && e.Chunk != nil:
			f.Bytes += int64(e.Chunk.Bytes)
			if err := each(e.Chunk); err != nil {
				return nil, err
			}
		case f != nil && e.Manifest != nil:
			f.Manifest, f.digest = *e.Manifest, r.digest.Sum(nil)
			return f, r.end(f.digest)
		default:
			return nil, errors.New("it is damaged: an entry is out of place")
		}
	}
}

func (r *fileReader) line() (line []byte, err error) {
	for err = bufio.ErrBufferFull; err == bufio.ErrBufferFull; {
		if len(line) > maxLineBytes {
			return nil, errors.New("it is damaged: a line is too long")
		}
		var part []byte
		part, err = r.from.ReadSlice('\n')
		line = append(line, part...)
	}
	if err == io.EOF {
		return nil, errTruncated
	}
	r.digest.Write(line)
	return line, err
}

func (r *fileReader) entry() (e entry, err error) {
	line, err := r.line()
	if err != nil {
		return e, err
	}
	if err := json.Unmarshal(line, &e); err != nil {
		return e, fmt.Errorf("it is damaged: %w", err)
	}
	if e.Chunk == nil {
		return e, nil
	}
	if e.Chunk.Bytes < 0 || e.Chunk.Bytes > maxFileDataBytes {
		return e, errors.New("it is damaged: a chunk's length is out of range")
	}
	// The buffer grows with the data that is really there. A line break follows it.
	buf := bytes.NewBuffer(make([]byte, 0, min(e.Chunk.Bytes, maxChunkBytes)+1+bytes.MinRead))
	if _, err := io.CopyN(buf, r.from, int64(e.Chunk.Bytes)+1); errors.Is(err, io.EOF) {
		return e, errTruncated
	} else if err != nil {
		return e, err
	}
	data := buf.Bytes()
	r.digest.Write(data)
	if err := e.Chunk.Attach(data[:e.Chunk.Bytes]); err != nil {
		return e, fmt.Errorf("it is damaged: %w", err)
	}
	return e, nil
}

func (r *fileReader) end(digest []byte) error {
	want := fmt.Appendf(nil, fileDigest, digest)
	switch got, err := io.ReadAll(io.LimitReader(r.from, int64(len(want))+1)); {
	case err != nil || bytes.Equal(got, want):
		return err
	case bytes.HasPrefix(want, got):
		return errTruncated
	}
	return errors.New("it is damaged: its checksum does not match")
}

// Verify reads a whole export file. It fails if the file is truncated, damaged or malformed, or if a check refuses a chunk.
// Anyone can recompute the checksums, so the rows are still untrusted.
func Verify(from io.Reader, checks ...func(*movewire.Chunk) error) (*File, error) {
	var invalid error // reported last, because damage is the more useful explanation
	f, err := readFile(from, func(c *movewire.Chunk) error {
		if invalid == nil {
			invalid = c.Split(maxChunkBytes, func(*movewire.Chunk) error { return nil })
		}
		for _, check := range checks {
			if invalid == nil {
				invalid = check(c)
			}
		}
		return nil
	})
	if err = cmp.Or(err, invalid); err != nil {
		return nil, err
	}
	if f.BrokerTenant == uuid.Nil {
		return nil, errors.New("its header lacks broker_tenant")
	}
	return f, nil
}
