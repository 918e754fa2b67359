package main

import (
	"fmt"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/queengate/queengate/internal/settings/parse"
)

// maxDocumentBytes limits configuration, context and credentials files, which are read whole.
const maxDocumentBytes = 8 << 20

// open opens a file, or standard input for "-".
func (a *app) open(path string) (io.ReadCloser, error) {
	if path == "-" {
		return io.NopCloser(a.stdin), nil
	}
	return openFile(path)
}

// asUTF8 removes a byte order mark and converts the UTF-16 that PowerShell writes.
func asUTF8(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

func (a *app) readDocument(path string) ([]byte, error) {
	f, err := a.open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(asUTF8(f), maxDocumentBytes+1))
	if len(text) > maxDocumentBytes {
		return nil, fmt.Errorf("%s is larger than %s", path, parse.FormatBytes(maxDocumentBytes))
	}
	return text, err
}

func (a *app) eachDocument(paths []string, use func(path string, text []byte) error) error {
	for _, path := range paths {
		text, err := a.readDocument(path)
		if err != nil {
			return err
		}
		if err := use(path, text); err != nil {
			return err
		}
	}
	return nil
}
