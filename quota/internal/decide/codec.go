package decide

import (
	"encoding/binary"
	"math"
	"reflect"
)

// Calls and replies are strings of little-endian doubles, which cost Redis less than separate arguments. A struct is one
// double per field, followed by the structs that it contains. The double of a struct or slice field is the number of structs that
// follow for it.

const doubleSize = 8

// List returns the keys in the script's order, with room for the keys that follow.
func (k *Keys) List() []string {
	v := reflect.ValueOf(k).Elem()
	list := make([]string, v.NumField(), 2*v.NumField())
	for i := range list {
		list[i] = v.Field(i).String()
	}
	return list
}

// Encode returns the call as an argument of the script.
func (c *Call) Encode() []byte { return appendStruct(make([]byte, 0, 512), reflect.ValueOf(c).Elem()) }

func appendStruct(data []byte, v reflect.Value) []byte {
	if v.Kind() == reflect.Int64 { // an element of a slice
		return binary.LittleEndian.AppendUint64(data, math.Float64bits(float64(v.Int())))
	}
	start := len(data)
	data = append(data, make([]byte, doubleSize*v.NumField())...)
	for i := range v.NumField() {
		var n int64
		switch field := v.Field(i); field.Kind() {
		case reflect.Bool:
			if field.Bool() {
				n = 1
			}
		case reflect.Struct:
			if !field.IsZero() {
				n, data = 1, appendStruct(data, field)
			}
		case reflect.Slice:
			n = int64(field.Len())
			for j := range field.Len() {
				data = appendStruct(data, field.Index(j))
			}
		default:
			n = field.Int()
		}
		binary.LittleEndian.PutUint64(data[start+doubleSize*i:], math.Float64bits(float64(n)))
	}
	return data
}

// Decode fills an empty Reply. It returns false unless data is exactly one reply; the script returns none for an outdated call.
func (r *Reply) Decode(data []byte) bool {
	rest, ok := readStruct(data, reflect.ValueOf(r).Elem())
	return ok && len(rest) == 0
}

func readStruct(data []byte, v reflect.Value) (rest []byte, ok bool) {
	if len(data) < doubleSize*v.NumField() {
		return nil, false
	}
	rest, ok = data[doubleSize*v.NumField():], true
	for i := 0; ok && i < v.NumField(); i++ {
		n := int64(math.Float64frombits(binary.LittleEndian.Uint64(data[doubleSize*i:])))
		switch field := v.Field(i); field.Kind() {
		case reflect.Bool:
			field.SetBool(n != 0)
		case reflect.Struct:
			if n != 0 {
				rest, ok = readStruct(rest, field)
			}
		case reflect.Slice:
			for j := 0; ok && j < int(n); j++ {
				field.Grow(1)
				field.SetLen(j + 1)
				rest, ok = readStruct(rest, field.Index(j))
			}
		default:
			field.SetInt(n)
		}
	}
	return rest, ok
}
