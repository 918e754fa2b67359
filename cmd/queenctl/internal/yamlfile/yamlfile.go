// Package yamlfile reads and writes the YAML files of queenctl. It reads JSON too.
package yamlfile

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The YAML library's errors name Go types, which mean nothing to the author of the file, and quote values, which may be keys.
var (
	unknownField = regexp.MustCompile(`field (.*?) not found in type .*`)
	wrongKind    = regexp.MustCompile(`cannot unmarshal !!(\w+) .*`)
)

// Decode returns the non-empty documents of a YAML stream, as values and as nodes. Unknown and repeated keys are errors.
func Decode[T any](text []byte) (documents []T, nodes []*yaml.Node, _ error) {
	text, err := fromJSON(text)
	if err != nil {
		return nil, nil, err
	}
	all, err := parseStream(text)
	if err != nil {
		return nil, nil, explain(err, text)
	}
	if err := checkNodes(all); err != nil {
		return nil, nil, err
	}
	dec := yaml.NewDecoder(bytes.NewReader(text)) // a node's own Decode would ignore unknown keys
	dec.KnownFields(true)
	for _, node := range all {
		var document *T
		err := dec.Decode(&document)
		if mismatch, ok := errors.AsType[*yaml.TypeError](err); ok {
			message := unknownField.ReplaceAllString(strings.Join(mismatch.Errors, "\n"), `unknown field "$1"`)
			message = wrongKind.ReplaceAllString(message, "a YAML $1 is not expected here")
			err = errors.New(strings.ReplaceAll(message, "\n", "; "))
		}
		if err != nil {
			return nil, nil, err
		}
		if document != nil {
			documents, nodes = append(documents, *document), append(nodes, node.Content[0])
		}
	}
	return documents, nodes, nil
}

func parseStream(text []byte) (documents []*yaml.Node, _ error) {
	for dec := yaml.NewDecoder(bytes.NewReader(text)); ; {
		document := new(yaml.Node)
		if err := dec.Decode(document); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, err
		}
		documents = append(documents, document)
	}
}

// Encode returns v as one document.
func Encode(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	err := errors.Join(enc.Encode(v), enc.Close())
	return b.Bytes(), err
}
