package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/queengate/queengate/internal/parse"
	"github.com/queengate/queengate/internal/textfile"
)

// maxDocumentBytes limits plan, context and credentials files, which are read whole.
const maxDocumentBytes = 8 << 20

// open opens a file, or standard input for "-".
func (a *app) open(path string) (io.ReadCloser, error) {
	if path == "-" {
		return io.NopCloser(a.stdin), nil
	}
	return os.Open(path)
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

// The YAML library's errors name Go types, which mean nothing to the author of the file, and quote values, which may be keys.
var (
	unknownField = regexp.MustCompile(`field (.*?) not found in type \S+`)
	wrongKind    = regexp.MustCompile(`cannot unmarshal !!(\w+) .*`)
)

// decodeYAML returns the non-empty documents of a YAML stream. Unknown and repeated keys are errors.
func decodeYAML[T any](text []byte) ([]T, error) {
	dec := yaml.NewDecoder(bytes.NewReader(text))
	dec.KnownFields(true)
	var documents []T
	for {
		var document *T
		err := dec.Decode(&document)
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if mismatch, ok := errors.AsType[*yaml.TypeError](err); ok {
			message := unknownField.ReplaceAllString(strings.Join(mismatch.Errors, "\n"), `unknown field "$1"`)
			message = wrongKind.ReplaceAllString(message, "a YAML $1 is not expected here")
			return nil, errors.New(strings.ReplaceAll(message, "\n", "; "))
		}
		if err != nil {
			return nil, textfile.ExplainYAML(err, text)
		}
		if document != nil {
			documents = append(documents, *document)
		}
	}
}

func encodeYAML(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	err := errors.Join(enc.Encode(v), enc.Close())
	return b.Bytes(), err
}
