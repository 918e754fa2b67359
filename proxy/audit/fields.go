package audit

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

const (
	maxTextBytes   = 512
	maxFieldsBytes = 1500
	maxParsedBytes = 64 << 10
)

// Text returns a copy of s that is at most 512 bytes long, plus an ellipsis, and that PostgreSQL can store.
func Text(s string) string {
	s = strings.ToValidUTF8(strings.ReplaceAll(s, "\x00", "\ufffd"), "\ufffd")
	if len(s) > maxTextBytes {
		return strings.ToValidUTF8(s[:maxTextBytes], "") + "…"
	}
	return strings.Clone(s)
}

// Fields returns up to 1,500 bytes of the scalar members of a JSON object, and of its options and destination. It leaves
// out the members that carry a tenant's data. It returns nil if none remain or the text is very long.
func Fields(body []byte) json.RawMessage {
	var object map[string]any
	if len(body) > maxParsedBytes || json.Unmarshal(body, &object) != nil {
		return nil
	}
	room := maxFieldsBytes
	if object = scalars(object, &room); len(object) == 0 {
		return nil
	}
	return encode(object)
}

func scalars(object map[string]any, room *int) map[string]any {
	kept := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		value := object[name]
		nested, isObject := value.(map[string]any)
		_, isArray := value.([]any)
		if isArray || isObject && name != "options" && name != "destination" || name == "payload" || name == "data" || name == "value" {
			continue
		}
		if text, ok := value.(string); ok {
			value = Text(text)
		} else if isObject {
			value = struct{}{}
		}
		name = Text(name)
		size := len(encode(map[string]any{name: value}))
		if size > *room {
			continue
		}
		if *room -= size; isObject {
			value = scalars(nested, room)
		}
		kept[name] = value
	}
	return kept
}

func encode(object map[string]any) []byte {
	text, _ := json.Marshal(object) // cannot fail for values that were decoded from JSON
	return text
}
