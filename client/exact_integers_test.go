package client

import (
	"encoding/json"
	"reflect"
	"testing"
)

func TestDecodeChangesNoInteger(t *testing.T) {
	t.Parallel()
	for number, want := range map[string]any{
		"1":                      1.0,
		"9007199254740992":       float64(1 << 53),
		"9007199254740993":       json.Number("9007199254740993"),
		"-9007199254740993":      json.Number("-9007199254740993"),
		"1000000000000000000":    1e18,
		"1152921504606847000":    json.Number("1152921504606847000"), // a float64 would print like it, but equal 2^60
		"1152921504606846976":    json.Number("1152921504606846976"),
		"18446744073709551615":   json.Number("18446744073709551615"),
		"18446744073709552000":   float64(1 << 64), // as Go encodes it
		"314159000000000000000":  3.14159e20,       // as Go encodes that float64
		"314159000000000000001":  json.Number("314159000000000000001"),
		"1000000000000000000000": json.Number("1000000000000000000000"),
		"0.30000000000000004":    0.30000000000000004,
		`"9007199254740993"`:     "9007199254740993",
	} {
		m := Message{Data: json.RawMessage(`{"list":[2,null],"n":` + number + `}`)}
		var got map[string]any
		if err := m.Decode(&got); err != nil || !reflect.DeepEqual(got, map[string]any{"list": []any{2.0, nil}, "n": want}) {
			t.Errorf("%s: got %#v and %v, want %#v", number, got, err, want)
		}
		if forwarded, _ := marshalValue(got); string(forwarded) != string(m.Data) {
			t.Errorf("%s is forwarded as %s", m.Data, forwarded)
		}
	}
}

func TestDecodeIntoMapFollowsUnmarshal(t *testing.T) {
	t.Parallel()
	type event map[string]any
	const id = json.Number("9007199254740993")
	for _, c := range []struct {
		data         string
		target, want event
		fails        bool
	}{
		{data: `{"id":9007199254740993,"in":{"n":[1]}}`, want: event{"id": id, "in": map[string]any{"n": []any{1.0}}}},
		{data: ` {"id":9007199254740993}`, want: event{"id": id}},
		{data: `{"id":9007199254740993}`, target: event{"kept": true}, want: event{"id": id, "kept": true}},
		{data: `[9007199254740993]`, fails: true},
		{data: `{"id":9007199254740993`, fails: true},
	} {
		m := Message{Data: json.RawMessage(c.data)}
		if err := m.Decode(&c.target); (err != nil) != c.fails || !reflect.DeepEqual(c.target, c.want) {
			t.Errorf("%s: got %#v and %v, want %#v", c.data, c.target, err, c.want)
		}
	}
}

// ownNumber decodes itself, so its interface value is its own business.
type ownNumber struct{ Value any }

func (n *ownNumber) UnmarshalJSON(text []byte) error {
	n.Value = json.Number(text)
	return nil
}

func TestDecodeFindsEveryInterfaceValue(t *testing.T) {
	t.Parallel()
	type inner struct{ Value any }
	type payload struct {
		inner
		ID     uint64
		Number json.Number
		Own    ownNumber
		ByName map[string]inner
		Pair   *[2]any
		Next   *payload
		Parent *payload `json:"-"`
	}
	const id = json.Number("9007199254740993")
	m := Message{Data: json.RawMessage(`{"Value":1,"ID":9007199254740993,"Number":2,"Own":3,"ByName":{"a":{"Value":4}},
		"Pair":[5,9007199254740993],"Next":{"Value":[6,9007199254740993]}}`)}
	var got payload
	got.Parent = &got
	err := m.Decode(&got)
	got.Parent = nil
	want := payload{
		inner: inner{1.0}, ID: 9007199254740993, Number: "2", Own: ownNumber{json.Number("3")}, ByName: map[string]inner{"a": {4.0}},
		Pair: &[2]any{5.0, id}, Next: &payload{inner: inner{[]any{6.0, id}}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v and %v, want %#v", got, err, want)
	}
	for _, target := range []any{nil, got, (*payload)(nil), (*map[string]any)(nil), new([]any)} {
		if m.Decode(target) == nil {
			t.Errorf("decoding an object into %T succeeded", target)
		}
	}
}

func TestOnlyLongIntegersTakeTheSlowerDecoder(t *testing.T) {
	t.Parallel()
	const long = "9007199254740993"
	for text, want := range map[string]bool{
		long: true, "-" + long: true, "[" + long + "]": true, "[1," + long + "]": true, `{"n":` + long + "}": true, "\n" + long: true,
		long[1:]: false, "0." + long: false, `"` + long + `"`: false, `"ab` + long + `"`: false,
	} {
		if got := hasLongInteger([]byte(text)); got != want {
			t.Errorf("%s: got %t, want %t", text, got, want)
		}
	}
}

func BenchmarkDecode(b *testing.B) {
	m := Message{Data: json.RawMessage(`{"id":9007199254740993,"user":"ada","amount":12.5,"tags":["a","b"]}`)}
	type order struct {
		ID     int64
		User   string
		Amount float64
		Tags   []string
	}
	for name, decode := range map[string]func() error{
		"struct":           func() error { return m.Decode(new(order)) },
		"struct/Unmarshal": func() error { return json.Unmarshal(m.Data, new(order)) },
		"map":              func() error { return m.Decode(new(map[string]any)) },
		"map/Unmarshal":    func() error { return json.Unmarshal(m.Data, new(map[string]any)) },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := decode(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
