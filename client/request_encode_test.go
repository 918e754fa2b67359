package client

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"
)

// randomText is empty in a third of the calls. Otherwise it has what JSON must escape, and invalid UTF-8.
func randomText(r *rand.Rand) string {
	pieces := []string{
		"a", "plain text", `"`, `\`, "[", "\n", "\x00", "\b", "\x7f", "<&>", "é", "\u2028", "😀",
		"\xff", "\xed\xa0\x80", "\xe2\x82",
	}
	var text strings.Builder
	for range max(r.IntN(9)-2, 0) {
		text.WriteString(pieces[r.IntN(len(pieces))])
	}
	return text.String()
}

// randomize sets every exported field, so that the test fails when an encoder lacks a new one.
func randomize[T any](t *testing.T, r *rand.Rand) (value T) {
	t.Helper()
	for field, v := range reflect.ValueOf(&value).Elem().Fields() {
		switch {
		case !field.IsExported():
		case v.Kind() == reflect.String:
			v.SetString(randomText(r))
		case v.Kind() == reflect.Bool:
			v.SetBool(r.IntN(2) == 0)
		case v.Kind() == reflect.Int64:
			v.SetInt(r.Int64N(5) - 1)
		case v.Type() == reflect.TypeFor[Headers]():
			v.Set(reflect.ValueOf([]Headers{nil, {}, {"a": randomText(r), "b" + randomText(r): ""}}[r.IntN(3)]))
		case v.Type() == reflect.TypeFor[json.RawMessage]():
			v.SetBytes(mustMarshal(t, []any{nil, 1.5, randomText(r), []string{}, map[string]string{"k": randomText(r)}}[r.IntN(5)]))
		default:
			t.Fatalf("cannot set the field %s", field.Name)
		}
	}
	return value
}

func mustMarshal(t *testing.T, v any) []byte {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func wantSameJSON(t *testing.T, body []byte, want any) {
	t.Helper()
	var got, wanted any
	if err := json.Unmarshal(body, &got); err != nil {
		t.Fatalf("%s: %v", body, err)
	}
	if err := json.Unmarshal(mustMarshal(t, want), &wanted); err != nil {
		t.Fatal(err)
	}
	if err := checkUnicode(body); err != nil || !reflect.DeepEqual(got, wanted) {
		t.Fatalf("\n got %s (%v)\nwant %s", body, err, mustMarshal(t, want))
	}
}

func TestPushesAndAcksEncodeAsWithEncodingJSON(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		items, list, acks := []*item{}, []Settlement{}, []ack{}
		for range r.IntN(4) {
			items = append(items, new(randomize[item](t, r)))
			s := Settlement{&Message{TransactionID: randomText(r)}, Status(randomText(r)), randomText(r), time.Duration(r.IntN(2)), true}
			list, acks = append(list, s), append(acks, s.encode())
		}
		wantSameJSON(t, encodePush(items), map[string]any{"items": items})
		group := randomText(r)
		wantSameJSON(t, encodeAcks(list, group), struct {
			Acks  []ack  `json:"acknowledgments"`
			Group string `json:"consumerGroup,omitempty"`
		}{acks, group})
	}
}

func TestATransactionEncodesAsWithEncodingJSON(t *testing.T) {
	t.Parallel()
	type push struct {
		Type  string `json:"type"`
		Items []item `json:"items"`
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var tx Transaction
		var open *push
		operations := []any{}
		for range r.IntN(7) {
			isPush := r.IntN(2) == 0
			tx.isPush = append(tx.isPush, isPush)
			if !isPush {
				a := randomize[ack](t, r)
				tx.acks, operations, open = append(tx.acks, a), append(operations, a), nil
				continue
			}
			if open == nil {
				open = &push{Type: "push"}
				operations = append(operations, open)
			}
			i := randomize[item](t, r)
			tx.pushed, open.Items = append(tx.pushed, i), append(open.Items, i)
		}
		want := map[string]any{"operations": operations}
		if r.IntN(2) == 0 {
			tx.leases = []string{randomText(r)}
			want["requiredLeases"] = tx.leases
		}
		if r.IntN(2) == 0 {
			tx.Once("n", "key", time.Minute).CancelTimer("q", "key")
			want["kv"], want["timers"] = tx.kv, tx.timers
		}
		body, err := tx.encode()
		if err != nil {
			t.Fatal(err)
		}
		wantSameJSON(t, body, want)
	}
}
