package manifest

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/internal/settings/parse"
)

// maxPayloadBytes is the server's limit. Stopping there keeps aliases from using much memory.
const maxPayloadBytes = 16 << 10

// payload is the JSON text of a schedule's message. Its numbers never pass through a float, which would round large ids.
type payload string

func (p payload) MarshalJSON() ([]byte, error) { return []byte(p), nil }

func (p payload) decode() (value any, _ error) {
	dec := json.NewDecoder(strings.NewReader(string(p)))
	dec.UseNumber()
	err := dec.Decode(&value)
	return value, err
}

// String is the same for payloads that differ only in spacing, escapes and the order of members.
func (p payload) String() string {
	value, err := p.decode()
	text, encodeErr := encodeJSON(value)
	if err != nil || encodeErr != nil {
		return string(p)
	}
	return string(text)
}

func (p payload) MarshalYAML() (any, error) {
	value, err := p.decode()
	return jsonNode(value), err
}

// jsonNode writes a decoded JSON value as YAML that looks like JSON.
func jsonNode(value any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode}
	switch v := value.(type) {
	case map[string]any:
		n.Kind, n.Style = yaml.MappingNode, yaml.FlowStyle
		for _, name := range slices.Sorted(maps.Keys(v)) {
			n.Content = append(n.Content, jsonNode(name), jsonNode(v[name]))
		}
	case []any:
		n.Kind, n.Style = yaml.SequenceNode, yaml.FlowStyle
		for _, item := range v {
			n.Content = append(n.Content, jsonNode(item))
		}
	case string:
		n.Style, n.Value = yaml.DoubleQuotedStyle, v
	case nil:
		n.Value = "null"
	default:
		n.Value = fmt.Sprint(v)
	}
	return n
}

func readPayload(n *yaml.Node) (any, error) {
	// An export writes every string in double quotes.
	if text := strings.TrimSpace(n.Value); n.Style != yaml.DoubleQuotedStyle && strings.IndexAny(text, "{[") == 0 && json.Valid([]byte(text)) {
		return nil, errors.New("this would push a string that contains JSON: write the JSON itself after 'payload:', or use double quotes for a string")
	}
	text, err := toJSON(n)
	return payload(text), err
}

func toJSON(n *yaml.Node) (string, error) {
	if n = resolve(n); n.Kind == yaml.ScalarNode {
		return scalarToJSON(n)
	}
	if !strings.HasPrefix(n.Tag, "!!") {
		return "", fmt.Errorf("the YAML tag %s is not supported", n.Tag)
	}
	var b strings.Builder
	for i, child := range n.Content {
		convert, separator := toJSON, ","
		if n.Kind == yaml.MappingNode && i%2 == 0 {
			convert, separator = stringToJSON, ":"
		}
		text, err := convert(resolve(child))
		if err != nil {
			return "", err
		}
		if b.WriteString(text + separator); b.Len() > maxPayloadBytes {
			return "", fmt.Errorf("is larger than %s as JSON", parse.FormatBytes(maxPayloadBytes))
		}
	}
	items := strings.TrimSuffix(b.String(), ",")
	if n.Kind == yaml.MappingNode {
		return "{" + items + "}", nil
	}
	return "[" + items + "]", nil
}

func scalarToJSON(n *yaml.Node) (string, error) {
	switch {
	case n.Style == 0 && json.Valid([]byte(n.Value)):
		return n.Value, nil
	case n.Tag == "!!bool":
		return strings.ToLower(n.Value), nil
	case n.Tag == "!!null" && n.Value != "":
		return "null", nil
	case n.Tag == "!!int" || n.Tag == "!!float":
		return "", fmt.Errorf("%s is not a JSON number: write it as one, or put it in quotes", n.Value)
	case n.Style == 0 && slices.Contains([]string{"yes", "no", "on", "off"}, strings.ToLower(n.Value)):
		return "", fmt.Errorf("%s is ambiguous: write true or false, or put it in quotes", n.Value)
	}
	return stringToJSON(n)
}

func stringToJSON(n *yaml.Node) (string, error) {
	if n.Tag == "!!merge" {
		return "", errors.New("<< does not work inside a JSON value")
	}
	text, err := readText(n)
	if err != nil {
		return "", err
	}
	quoted, err := encodeJSON(text)
	return string(quoted), err
}
