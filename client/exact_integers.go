package client

import (
	"bytes"
	"encoding/json"
	"math"
	"math/bits"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// unmarshalExact is json.Unmarshal, but it does not round the integers that it stores in interface values.
func unmarshalExact(text []byte, v any) error {
	if v == nil || !holdsInterface(reflect.TypeOf(v)) || !hasLongInteger(text) {
		return json.Unmarshal(text, v)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if object := asObject(v); object != nil && *object == nil && text[0] == '{' {
		var value any // encoding/json fills this without reflection, and so faster than the map
		err := decoder.Decode(&value)
		*object, _ = withFloats(value).(map[string]any)
		return err
	}
	err := decoder.Decode(v)
	restoreFloats(reflect.ValueOf(v))
	return err
}

// asObject returns v if it points to a map[string]any or to a type defined as one, and otherwise nil.
func asObject(v any) *map[string]any {
	pointer, want := reflect.ValueOf(v), reflect.TypeFor[*map[string]any]()
	if !pointer.CanConvert(want) {
		return nil
	}
	return pointer.Convert(want).Interface().(*map[string]any)
}

// hasLongInteger reports whether text may have an integer of 16 digits or more. A float64 keeps every shorter one.
func hasLongInteger(text []byte) bool {
	start := 0 // of the current run of digits
	for i, c := range text {
		if c < '0' || c > '9' {
			start = i + 1
		} else if i-start == 15 && (start == 0 || strings.IndexByte(":,[- \t\r\n", text[start-1]) >= 0) {
			return true
		}
	}
	return false
}

var typesWithInterface sync.Map // reflect.Type to bool

// holdsInterface reports whether encoding/json can store an interface value in a value of this type.
func holdsInterface(t reflect.Type) bool {
	holds, known := typesWithInterface.Load(t)
	if !known {
		holds = findInterface(t, nil)
		typesWithInterface.Store(t, holds)
	}
	return holds.(bool)
}

func findInterface(t reflect.Type, outer []reflect.Type) bool {
	if slices.Contains(outer, t) || reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return false
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return findInterface(t.Elem(), append(outer, t))
	case reflect.Struct:
		for field := range t.Fields() {
			if isDecoded(field) && findInterface(field.Type, append(outer, t)) {
				return true
			}
		}
	}
	return t.Kind() == reflect.Interface
}

func isDecoded(field reflect.StructField) bool {
	embedsStruct := field.Anonymous && (field.Type.Kind() == reflect.Struct || field.Type.Kind() == reflect.Pointer)
	return (field.IsExported() || embedsStruct) && field.Tag.Get("json") != "-"
}

// restoreFloats turns the json.Numbers in the interface values of v into float64, if that does not change them.
func restoreFloats(v reflect.Value) {
	if !v.IsValid() || !holdsInterface(v.Type()) {
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		if v.IsNil() || v.Elem().Kind() == reflect.Pointer { // encoding/json has decoded into what it points to
			restoreFloats(v.Elem())
		} else if v.CanSet() {
			v.Set(reflect.ValueOf(withFloats(v.Interface())))
		}
	case reflect.Pointer:
		restoreFloats(v.Elem())
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			restoreFloats(v.Index(i))
		}
	case reflect.Map:
		if object := reflect.TypeFor[map[string]any](); v.CanConvert(object) {
			withFloats(v.Convert(object).Interface())
			return
		}
		element := reflect.New(v.Type().Elem()).Elem() // a map's own elements cannot be changed
		for key, value := range v.Seq2() {
			element.Set(value)
			restoreFloats(element)
			v.SetMapIndex(key, element)
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if isDecoded(field) {
				restoreFloats(value)
			}
		}
	}
}

// withFloats is restoreFloats for the types that encoding/json stores in an interface value, which need no reflection.
func withFloats(value any) any {
	switch value := value.(type) {
	case json.Number:
		return floatIfExact(value)
	case []any:
		for i, element := range value {
			value[i] = withFloats(element)
		}
	case map[string]any:
		for key, element := range value {
			if number, ok := element.(json.Number); ok {
				value[key] = floatIfExact(number)
			} else {
				withFloats(element) // changes it in place, which saves the costly assignment
			}
		}
	}
	return value
}

// floatIfExact returns a float64 unless that would change an integer's digits, or its value if it has up to 64 bits. Beyond
// those, digits that a float64 prints are what a producer's float64 has become.
func floatIfExact(number json.Number) any {
	const floatBits = 53
	if digits := strings.TrimPrefix(string(number), "-"); len(digits) > 15 {
		integer, err := strconv.ParseUint(digits, 10, 64)
		if err == nil && bits.Len64(integer)-bits.TrailingZeros64(integer) > floatBits {
			return number // a float64 would round it
		}
	}
	rounded, err := number.Float64()
	if err != nil {
		return number
	}
	if math.Abs(rounded) < 1<<floatBits || strings.ContainsAny(string(number), ".eE") {
		return rounded
	}
	if printed, _ := json.Marshal(rounded); string(printed) != string(number) {
		return number
	}
	return rounded
}
