package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/cmd/queenctl/internal/limittext"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// values are an object's fields under their names in the file, which are those of the API. A file's values and the server's
// have the same types, so they are equal if format gives the same text.
type values map[string]any

func (v values) text(name string) string {
	s, _ := v[name].(string)
	return s
}

// with returns a copy of v with the fields of other replaced.
func (v values) with(other values) values { return merged(v, other) }

// into sets the fields of an API type.
func (v values) into(target any) error {
	text, err := encodeJSON(v)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, target)
}

func merged[M ~map[string]V, V any](base, top M) M {
	all := M{}
	maps.Copy(all, base)
	maps.Copy(all, top)
	return all
}

func encodeJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSpace(b.Bytes()), err
}

// format returns a value as a diff shows it.
func format(value any) string {
	switch v := value.(type) {
	case nil:
		return ""
	case string:
		if v == "" || strings.Contains(v, `"`) || v != strings.TrimSpace(v) {
			return strconv.Quote(v)
		}
		return v
	case time.Time:
		return v.UTC().Format(time.RFC3339Nano)
	case planLimits:
		return "{" + strings.Join(limittext.FormatAll(wire.Limits(v)), ", ") + "}"
	case fmt.Stringer:
		return v.String()
	}
	text, _ := encodeJSON(value) // numbers, booleans, and lists and maps of strings cannot fail
	return string(text)
}

// sortedSet is the form of a list that has no order.
func sortedSet(items []string) []string {
	return append([]string{}, slices.Compact(slices.Sorted(slices.Values(items)))...)
}

// A reader converts a field's node. It goes by the text as written, since YAML's own rules would read 010 as 8.
type reader func(*yaml.Node) (any, error)

func readMapping(n *yaml.Node) (nodes map[string]yaml.Node, _ error) {
	if resolve(n).Kind != yaml.MappingNode {
		return nil, errors.New("want fields of the form 'name: value'")
	}
	err := n.Decode(&nodes)
	return nodes, err
}

// looksPasted reports the traces of a word processor or a web page, which would silently become part of a name. Joiners
// are not among them, since emoji and some scripts need those.
func looksPasted(text string) bool {
	return strings.IndexAny(text, "“”„‘’") == 0 || strings.ContainsFunc(text, func(r rune) bool {
		return unicode.Is(unicode.Cf, r) && !unicode.Is(unicode.Join_Control, r) || unicode.Is(unicode.Zs, r) && r != ' '
	})
}

func readText(n *yaml.Node) (string, error) {
	switch {
	case n.Kind != yaml.ScalarNode:
		return "", errors.New("want one value, not a list or a map")
	case n.Tag == "!!null":
		return "", errors.New("has no value: give it one, or remove the line")
	case !strings.HasPrefix(n.Tag, "!!"):
		return "", fmt.Errorf("the YAML tag %s is not supported", n.Tag)
	case n.Style == 0 && looksPasted(n.Value):
		return "", fmt.Errorf("%+q has a curly quote or an invisible character: remove it, or put the value in straight quotes", n.Value)
	}
	return n.Value, nil
}

func scalar[T any](convert func(string) (T, error)) reader {
	return func(n *yaml.Node) (any, error) {
		text, err := readText(n)
		if err != nil {
			return nil, err
		}
		return convert(text)
	}
}

func readList(n *yaml.Node, convert func(string) (string, error)) ([]string, error) {
	items, err := readOrderedList(n, convert)
	return sortedSet(items), err
}

func readOrderedList(n *yaml.Node, convert func(string) (string, error)) (items []string, _ error) {
	if n.Kind != yaml.SequenceNode {
		return nil, errors.New("want a list, such as [a, b]")
	}
	for _, item := range n.Content {
		text, err := readText(resolve(item))
		if err != nil {
			return nil, err
		}
		if resolve(item).Style == 0 && strings.ContainsAny(text, listSeparators) {
			return nil, fmt.Errorf("%q looks like several entries: write a list, such as [a, b], or put it in quotes", text)
		}
		if text, err = convert(text); err != nil {
			return nil, err
		}
		items = append(items, text)
	}
	return items, nil
}

// listSeparators need quotes within an entry of a list.
const listSeparators = ",; "

func list(most int, convert func(string) (string, error)) reader {
	return func(n *yaml.Node) (any, error) {
		if len(n.Content) > most {
			return nil, fmt.Errorf("want at most %d entries", most)
		}
		return readList(n, convert)
	}
}

func verbatim(text string) (string, error) { return text, nil }

func matching(pattern, rule string) func(string) (string, error) {
	valid := regexp.MustCompile(pattern)
	return func(text string) (string, error) {
		if !valid.MatchString(text) {
			return "", fmt.Errorf("%q: want %s", text, rule)
		}
		return text, nil
	}
}

func oneOf(words ...string) func(string) (string, error) {
	return func(text string) (string, error) {
		if !slices.Contains(words, text) {
			return "", fmt.Errorf("%q is not one of %s", text, strings.Join(words, ", "))
		}
		return text, nil
	}
}

// rule returns a struct tag with which package wire declares what a field of a request accepts.
func rule[Request any](field, tag string) string {
	f, _ := reflect.TypeFor[Request]().FieldByName(field)
	return f.Tag.Get(tag)
}

func enumOf[Request any](field string) func(string) (string, error) {
	return oneOf(strings.Split(rule[Request](field, "enum"), ",")...)
}

func patternOf[Request any](field string) func(string) (string, error) {
	return matching(rule[Request](field, "pattern"), rule[Request](field, "patternDescription"))
}

var (
	readString = scalar(verbatim)
	parseSlug  = matching(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`, "1 to 63 lower-case letters, digits or inner hyphens")
	parseLabel = matching(`^\P{Cc}{1,200}$`, "1 to 200 characters without control characters")
	readSlug   = scalar(parseSlug)
	readLabel  = scalar(parseLabel)
	readCount  = scalar(parse.Count)
	readBool   = scalar(parseBool)
	readName   = scalar(parseName)
	parseMode  = oneOf("enforce", "shadow", "off")
)

func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on":
		return true, nil
	case "false", "no", "off":
		return false, nil
	}
	return false, fmt.Errorf("%q is neither true nor false", text)
}

// parseName checks the name of a queue, partition or schedule.
func parseName(text string) (string, error) {
	isControl := func(r rune) bool { return r < ' ' || r == 0x7f }
	if text == "" || text == "." || text == ".." || len(text) > wire.MaxNameBytes || strings.ContainsFunc(text, isControl) {
		return "", fmt.Errorf("%q: want a name other than . or .., of 1 to %d bytes without control characters", text, wire.MaxNameBytes)
	}
	return text, nil
}

func readLimits(n *yaml.Node) (any, error) {
	if _, err := readMapping(n); err != nil {
		return nil, err
	}
	var limits planLimits
	err := limits.UnmarshalYAML(n)
	return limits, err
}

// detail drops the code from an error of the server's own parsers.
func detail(err error) error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return errors.New(e.Detail)
	}
	return err
}
