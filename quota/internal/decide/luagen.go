package decide

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
)

// luaWriter generates the Lua side of the layout. It writes out every field, because a loop over field names would cost
// Redis more on every decision.
type luaWriter struct{ strings.Builder }

func (w *luaWriter) linef(format string, args ...any) { fmt.Fprintf(w, format+"\n", args...) }

var wordBoundary = regexp.MustCompile(`([a-z])([A-Z])`)

// luaName turns ShareTTL into share_ttl.
func luaName(f reflect.StructField) string {
	return strings.ToLower(wordBoundary.ReplaceAllString(f.Name, "${1}_$2"))
}

// eachField returns a comma-separated list with one copy of pattern per field of t, in which NAME and INDEX are replaced.
// INDEX starts at 1.
func eachField(t reflect.Type, pattern string) string {
	var list []string
	for f := range t.Fields() {
		list = append(list, strings.NewReplacer("NAME", luaName(f), "INDEX", fmt.Sprint(len(list)+1)).Replace(pattern))
	}
	return strings.Join(list, ", ")
}

// keys defines the table keys, and FIXED_KEYS, their number.
func (w *luaWriter) keys(t reflect.Type) {
	w.linef("local keys, FIXED_KEYS = {%s}, %d", eachField(t, "NAME = KEYS[INDEX]"), t.NumField())
}

// stored defines NAME_SIZE, the number of t's fields; read_name(array, offset), which returns the table of the fields that follow
// the offset; and append_name(array, table), which like append in Go accepts nil and returns the array.
func (w *luaWriter) stored(name string, t reflect.Type) {
	w.linef("local %s_SIZE = %d", strings.ToUpper(name), t.NumField())
	w.linef("local function read_%s(array, n) return {%s} end", name, eachField(t, "NAME = array[n + INDEX]"))
	w.linef("local function append_%s(array, t)", name)
	w.linef("if not array then return {%s} end", eachField(t, "t.NAME"))
	w.linef("local n = #array; %s; return array end", strings.ReplaceAll(eachField(t, "array[n + INDEX] = t.NAME"), ",", ";"))
}

// decoder defines decode_call(text, previous), which returns a call's table. It reuses the tables of the previous call, if any.
func (w *luaWriter) decoder(t reflect.Type) {
	w.linef("local function decode_call(text, t) local unpack, at = struct.unpack, 1")
	w.decodeStruct(t)
	w.linef("return t end")
}

// decodeStruct writes statements that decode a struct into the Lua variable t.
func (w *luaWriter) decodeStruct(t reflect.Type) {
	w.linef("t = t or {%s}", eachField(t, "NAME = false"))
	w.linef("local %s, stop = unpack('<%s', text, at); at = stop", eachField(t, "_NAME"), strings.Repeat("d", t.NumField()))
	for f := range t.Fields() {
		switch name := luaName(f); f.Type.Kind() {
		case reflect.Bool:
			w.linef("t.%s = _%[1]s == 1", name)
		case reflect.Struct:
			w.linef("if _%s == 0 then t.%[1]s = false else local parent, t = t, t.%[1]s", name)
			w.decodeStruct(f.Type)
			w.linef("parent.%s = t end", name)
		case reflect.Slice:
			if f.Type.Elem().Kind() == reflect.Int64 { // recent_ticks decodes it
				w.linef("at = at + 8 * _%s; t.%[1]s = {text, _%[1]s, at}", name)
				continue
			}
			w.linef("if not t.%s or #t.%[1]s ~= _%[1]s then t.%[1]s = {} end", name)
			w.linef("for i = 1, _%s do local list = t.%[1]s; local t = list[i]", name)
			w.decodeStruct(f.Type.Elem())
			w.linef("list[i] = t end")
		default:
			w.linef("t.%s = _%[1]s", name)
		}
	}
}

// encoder defines encode_reply(table), which returns a string.
func (w *luaWriter) encoder(t reflect.Type) {
	w.linef("local reply_parts = {}")
	w.linef("local function encode_reply(t) local pack, n = struct.pack, 0")
	w.encodeStruct(t)
	w.linef("return table.concat(reply_parts, '', 1, n) end")
}

// encodeStruct writes statements that encode the struct in the Lua variable t.
func (w *luaWriter) encodeStruct(t reflect.Type) {
	var values []string
	var nested luaWriter
	for f := range t.Fields() {
		switch field := "t." + luaName(f); f.Type.Kind() {
		case reflect.Bool:
			values = append(values, field+" and 1 or 0")
		case reflect.Struct:
			values = append(values, field+" and 1 or 0")
			nested.linef("if %s then local t = %[1]s", field)
			nested.encodeStruct(f.Type)
			nested.linef("end")
		case reflect.Slice:
			values = append(values, "#"+field)
			nested.linef("for i = 1, #%s do local t = %[1]s[i]", field)
			nested.encodeStruct(f.Type.Elem())
			nested.linef("end")
		default:
			values = append(values, field)
		}
	}
	w.linef("n = n + 1; reply_parts[n] = pack('<%s', %s)", strings.Repeat("d", len(values)), strings.Join(values, ", "))
	w.WriteString(nested.String())
}
