package client

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"unicode/utf8"

	"github.com/queengate/queengate/wire"
)

// marshalValue encodes a payload or a KV value. It refuses what encoding/json would silently lose or change.
func marshalValue(v any) ([]byte, error) {
	if raw, ok := v.(json.RawMessage); ok && wire.IsCompact(raw) { // such as a forwarded payload; encoding/json takes four times as long
		return bytes.Clone(raw), nil
	}
	text, err := marshal(v)
	if err != nil {
		return nil, err
	}
	// Every such loss leaves one of these traces, so most values need no walk.
	if bytes.Contains(text, []byte("{}")) || bytes.Contains(text, []byte(`\ufffd`)) || bytes.Contains(text, []byte("\ufffd")) {
		if err := findLoss(reflect.ValueOf(v)); err != nil {
			return nil, err
		}
	}
	return text, checkUnicode(text)
}

// findLoss visits the parts of v that encoding/json has encoded by reflection, which therefore have no cycle.
func findLoss(v reflect.Value) error {
	if !v.IsValid() || marshalsItself(v) {
		return nil
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return errors.New("a string is not valid UTF-8; use []byte for binary data")
		}
	case reflect.Pointer, reflect.Interface:
		return findLoss(v.Elem())
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Kind() != reflect.Map && v.Type().Elem().Kind() == reflect.Uint8 {
			return nil
		}
		for key, element := range v.Seq2() {
			if err := errors.Join(findLoss(key), findLoss(element)); err != nil {
				return err
			}
		}
	case reflect.Struct:
		if !v.IsZero() && !hasExportedField(v.Type()) && v.Type().PkgPath() != "sync" {
			return fmt.Errorf("%s has no exported fields and would be stored as {}", v.Type())
		}
		return findLossInFields(v)
	}
	return nil
}

func findLossInFields(v reflect.Value) error {
	for _, f := range reflect.VisibleFields(v.Type()) {
		if f.Anonymous || !f.IsExported() || !encodedAt(v.Type(), f.Index) {
			continue
		}
		// An error means that an embedded pointer is nil.
		if field, err := v.FieldByIndexErr(f.Index); err == nil {
			if err := findLoss(field); err != nil {
				return fmt.Errorf("field %s: %w", f.Name, err)
			}
		}
	}
	return nil
}

// encodedAt reports whether no tag excludes the field with this index, or a struct that embeds it.
func encodedAt(t reflect.Type, index []int) bool {
	for i := range index {
		if t.FieldByIndex(index[:i+1]).Tag.Get("json") == "-" {
			return false
		}
	}
	return true
}

func hasExportedField(t reflect.Type) bool {
	return slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
}

func marshalsItself(v reflect.Value) bool {
	t := v.Type()
	if v.CanAddr() && t.Kind() != reflect.Pointer {
		t = reflect.PointerTo(t)
	}
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}
