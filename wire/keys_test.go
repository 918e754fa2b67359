package wire

import (
	"fmt"
	"strings"
	"testing"
)

func TestOnlyAKnownKeyIsRefusedWhenRepeated(t *testing.T) {
	t.Parallel()
	var p Parser
	push := func(members string) error {
		body := `{"items":[{"queue":"q","payload":1},{"payload":1,` + members + `}]}`
		return p.ScanPush([]byte(body), func(int, PushItem) error { return nil })
	}
	configure := func(members string) error {
		_, err := p.ScanConfigure([]byte(`{"queue":"q",` + members + `}`))
		return err
	}
	transaction := func(members string) error {
		_, err := p.ScanTransaction([]byte(`{"operations":[{` + members + `}]}`))
		return err
	}
	var many strings.Builder
	for i := range 200_000 { // comparing each key with the earlier ones would take minutes
		fmt.Fprintf(&many, `"k%d":null,`, i)
	}
	const ack = `"type":"ack","transactionId":"t","partitionId":"p"`
	for name, tt := range map[string]struct {
		err       error
		duplicate string
	}{
		"a known key":                   {push(`"queue":"q","queue":"q"`), "queue"},
		"a null":                        {push(`"queue":"q","partition":null,"partition":null`), "partition"},
		"an escaped key":                {push(`"\u0071ueue":"q","q\u0075eue":"q"`), "queue"},
		"two other spellings":           {push(`"Queue":"q","QUEUE":"q"`), "queue"},
		"another spelling":              {push(`"queue":"q","Queue":"q","Queue":"q"`), ""},
		"an unknown key":                {push(`"queue":"q","note":1,"note":2`), ""},
		"an ignored key":                {push(`"queue":"q","traceId":1,"traceId":2`), ""},
		"many keys":                     {push(many.String() + `"queue":"q"`), ""},
		"many keys between the two":     {push(`"queue":"q",` + many.String() + `"queue":"q"`), "queue"},
		"a key of a payload":            {transaction(`"type":"push","queue":"q","payload":{"queue":1,"queue":2}`), ""},
		"a key beside and in the items": {transaction(`"type":"push","queue":"q","items":[{"queue":"q"}]`), ""},
		"the type of an ack":            {transaction(ack + `,"type":"ack"`), "type"},
		"an option at both levels":      {configure(`"ttl":1,"options":{"ttl":1}`), ""},
		"an unsupported option as null": {configure(`"from":null,"from":null,"options":{"where":null,"where":null}`), ""},
	} {
		switch {
		case tt.duplicate == "" && tt.err != nil:
			t.Errorf("%s: refused with %v", name, tt.err)
		case tt.duplicate != "" && !strings.Contains(fmt.Sprint(tt.err), fmt.Sprintf("duplicate key %q", tt.duplicate)):
			t.Errorf("%s: got %v, want a duplicate %s", name, tt.err, tt.duplicate)
		}
	}
}
