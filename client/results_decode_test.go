package client

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/queengate/queengate/internal/testkit"
)

// wantSameDecoding compares a decoder with encoding/json on a body, on each of its prefixes and on some odd bodies.
func wantSameDecoding[T any](t *testing.T, body []byte, odd []string, decode func(*reply) (T, error)) {
	t.Helper()
	for n := range len(body) + 1 {
		odd = append(odd, string(body[:n]))
	}
	for _, text := range odd {
		var want T
		wantErr := json.Unmarshal([]byte(text), &want)
		got, err := decode(&reply{body: []byte(text)})
		if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("%s:\n got %+v, %v\nwant %+v, %v", text, got, err, want, wantErr)
		}
	}
}

func TestResultsDecodeAsWithEncodingJSON(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	oddLists := []string{
		`[]`, `null`, `{}`, `[{},{"error":"e"}]`, `[{"error":"e"},{}]`, `[{"error":1},{"error":1}]`, `[{"a":1},{"a":1},{"a":1}]`, `[1,2]`,
		`[{"Status":"queued","Success":true,"Noop":true},{"Offset":3}]`,
		`[{"offset":null,"success":null},{"offset":7,"cancelledOffset":7}]`, `[{"error":"\ud800"},{"error":"` + "\xff" + `"}]`,
	}
	for range 20 {
		sent := []*item{new(randomize[item](t, r)), {Queue: "a", TransactionID: "a"}}
		pushes := []pushResponse{randomize[pushResponse](t, r), randomize[pushResponse](t, r)}
		wantSameDecoding(t, mustMarshal(t, pushes), oddLists, func(r *reply) ([]pushResponse, error) { return r.decodePushResults(sent) })

		acks := []AckResult{{TransactionID: randomText(r), Success: true, Noop: true}, {Error: randomText(r), CancelledOffset: new(r.Int64())}}
		wantSameDecoding(t, mustMarshal(t, acks), oddLists, func(r *reply) ([]AckResult, error) { return r.decodeAckResults(2) })

		tx := &Transaction{pushed: []item{*sent[1]}, acks: []ack{{TransactionID: "a"}}, isPush: []bool{true, false}}
		response := transactionResponse{ID: randomText(r), Success: true, Order: randomText(r)}
		if r.IntN(4) == 0 {
			response = transactionResponse{Reason: "duplicate", Error: randomText(r), Index: new(1)}
		}
		response.Results = []OperationResult{randomize[OperationResult](t, r), randomize[OperationResult](t, r)}
		var odd []string
		for _, list := range oddLists {
			odd = append(odd, `{"success":true,"results":`+list+`}`)
		}
		wantSameDecoding(t, mustMarshal(t, response), odd, func(r *reply) (transactionResponse, error) { return r.decodeTransaction(tx) })
	}
}

func TestAPushResultWithoutAnOffsetHasMinusOne(t *testing.T) {
	t.Parallel()
	for _, body := range []string{`[{"status":"buffered"}]`, `[{"status":"buffered","offset":null}]`} {
		got, err := (&reply{body: []byte(body)}).decodePushResults([]*item{{}})
		if err != nil || got[0].Offset != -1 {
			t.Errorf("%s: %+v, %v", body, got, err)
		}
	}
}
