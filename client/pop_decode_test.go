package client

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/queengate/queengate/wire"
)

const responseWithAllFields = `{"result":[{"index":0,"transactionId":"t","success":true,"error":"e","leaseReleased":true,"dlq":true,"noop":true,
"code":"invalid_lease","outcome":"unknown","cancelledOffset":3}],"queue":"other","conflation":true,
"leases":true,"prefetch":true,"messages":[
{"id":"i","transactionId":"a\"\u00e9","traceId":"r","data":{"id": [1]},"producerSub":"é","createdAt":"2026-01-02T03:04:05.678Z","partitionId":"p",
"partition":"n","queue":"q","offset":9007199254740993,"leaseId":"l","leaseExpiresAt":"2026-01-02T03:04:06Z","consumerGroup":"g","deliveryAttempt":2,
"headers":{"k":"v"},"failures":2,"lastAttempt":true,"retryBackoffMs":5,"unordered":true,"future":[{}]},
{"id":"j","transactionId":"j","data":null,"producerSub":null,"partition":"","queue":"q","leaseExpiresAt":null}]}`

func TestTheScannerSetsEveryFieldOfAPop(t *testing.T) {
	t.Parallel()
	var got popResponse
	if err := wire.WalkResponse([]byte(responseWithAllFields), got.set); err != nil {
		t.Fatal(err)
	}
	for _, part := range []any{got, got.Acks[0], got.Messages[0]} {
		for field, value := range reflect.ValueOf(part).Fields() {
			if field.IsExported() && value.IsZero() {
				t.Errorf("%T.%s is not set", part, field.Name)
			}
		}
	}
}

func TestAPopDecodesAsWithEncodingJSON(t *testing.T) {
	t.Parallel()
	bodies := []string{
		`{"messages":[]}`, `{"messages":null}`, `{"messages":7}`, `{"messages":[{},{"id":"a"}]}`, `{"messages":[{"offset":"1"}]}`, `{"leases":1}`,
		`{"tags":["a"],"messages":[{"offset":null}]}`, `{"messages":[{"data":"\ud800` + "\xff" + `"}]}`, `[]`, `{}{}`,
		`{"result":[{"a":1}],"messages":"x"}`,
		`{"messages":[{"data":` + strings.Repeat("[", 100) + strings.Repeat("]", 100) + `}]}`,
	}
	for n := range len(responseWithAllFields) + 1 {
		bodies = append(bodies, responseWithAllFields[:n])
	}
	for _, body := range bodies {
		var want popResponse
		wantErr := json.Unmarshal([]byte(body), &want)
		got, err := (&reply{body: []byte(body)}).decodePop()
		if (err == nil) != (wantErr == nil) || !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %+v, %v\nwant %+v, %v", body, got, err, want, wantErr)
		}
	}
}
