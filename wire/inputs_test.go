package wire

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// printed adapts a scanner for tables that compare results of different types.
func printed[T any](scan func([]byte) (T, error)) func(string) (string, error) {
	return func(body string) (string, error) {
		v, err := scan([]byte(body))
		return fmt.Sprintf("%+v", v), err
	}
}

var (
	readPush        = printed(func(b []byte) ([]PushItem, error) { return pushItems(string(b)) })
	readAck         = printed(func(b []byte) (AckRequest, error) { return ScanAck(b, false) })
	readAcks        = printed(func(b []byte) (AckRequest, error) { return ScanAck(b, true) })
	readExtend      = printed(func(b []byte) (int, error) { n, _, err := noWarnings.ScanSharedExtend(b); return n, err })
	readTransaction = printed(ScanTransaction)
	readPop         = printed(ParsePopQuery)
)

func TestEveryKeyIsReadInOtherSpellings(t *testing.T) {
	t.Parallel()
	const (
		item = `"queue":"q","partition":"p","transactionId":"t","traceId":"0198f000-0000-7000-8000-0000000000aa"`
		ack  = `"transactionId":"t","partitionId":"p","leaseId":"l","status":"dlq","error":"\ud83d","consumerGroup":"g"`
	)
	key, capital := regexp.MustCompile(`"\w+":|\w+=`), regexp.MustCompile(`[A-Z]`)
	snake := func(s string) string { return strings.ToLower(capital.ReplaceAllString(s, "_$0")) }
	for input, read := range map[string]func(string) (string, error){
		`{"items":[{` + item + `,"payload":1}]}`:                  readPush,
		`{` + ack + `}`:                                           readAck,
		`{"acknowledgments":[{` + ack + `}],"consumerGroup":"g"}`: readAcks,
		`{"seconds":7}`:                                           readExtend,

		`{"operations":[{` + ack + `,"type":"ack"}],"requiredLeases":["l"]}`:    readTransaction,
		`{"operations":[{"type":"push","data":1,` + item + `}]}`:                readTransaction,
		`{"operations":[{"type":"push","items":[{"payload":1,` + item + `}]}]}`: readTransaction,

		`{"queue":"q","mode":"merge","task":"t","options":{"encryptionEnabled":true}}`:    printed(ScanConfigure),
		`{"entries":[{` + item + `,"offset":1,"maxBytes":2}],"maxWaitMs":3,"minBytes":4}`: printed(ScanFetch),
		`{"entries":[{"queue":"q","since":1,"after":"a","limit":2}]}`:                     printed(ScanChanged),

		`{"transactionId":"t","partitionId":"p","data":1,"consumerGroup":"g","eventType":"e","traceNames":"n"}`: printed(noWarnings.ScanTrace),

		`{"timestamp":"2020-01-01"}`:             printed(noWarnings.ScanSeek),
		`{"subscriptionTimestamp":"2020-01-01"}`: printed(noWarnings.ScanSubscription),
		`{"queue":"q","partition":"p"}`:          printed(noWarnings.ScanReplay),
		`{"consumerGroup":"g","error":"\ud83d"}`: printed(noWarnings.ScanDeadLetter),
		`{"enabled":true}`:                       printed(noWarnings.ScanSwitch),
		`consumerGroup=g&autoAck=true&batch=3`:   readPop,
	} {
		want, err := read(input)
		if err != nil {
			t.Errorf("%s: %v", input, err)
		}
		variants := []string{key.ReplaceAllStringFunc(input, strings.ToUpper), key.ReplaceAllStringFunc(input, snake)}
		if input[0] == '{' {
			variants = append(variants, "\uFEFF"+input)
		}
		for _, variant := range variants {
			if got, err := read(variant); err != nil || got != want {
				t.Errorf("%s: %s, %v; want %s", variant, got, err, want)
			}
		}
	}
}

func TestEquivalentInputs(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		read        func(string) (string, error)
		input, same string
	}{
		{readAck, `{"status":"NACK"}`, `{"status":"failed"}`},
		{readAck, `{"Status":"dlq","status":"dlq"}`, `{"status":"dlq"}`},
		{readAck, `{"status":"dlq","error":"\ude00 \ud83d\ud83d\ude00","stack":"\ud83d"}`, `{"status":"dlq","error":"\ufffd \ufffd😀"}`},
		{readAck, `{"status":"dlq","error":"cut ` + "\xf0\x9f" + `"}`, `{"status":"dlq","error":"cut \ufffd"}`},
		{readPop, `Batch=x&BATCH=y&batch=2&bAtch=z`, `batch=2`},
		{readPop, `wait=True&autoAck=False`, `wait=true`},
		{readPop, `batch=9007199254740991&partitions=99999999999999999999`, `batch=2147483647&partitions=2147483647`},
	} {
		want, _ := c.read(c.same)
		if got, err := c.read(c.input); err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", c.input, got, err, want)
		}
	}
}

func TestRefusalsNameTheirCause(t *testing.T) {
	t.Parallel()
	payload := func(p string) string { return `{"items":[{"queue":"q","Payload":` + p + `}]}` }
	for _, c := range []struct {
		read         func(string) (string, error)
		input, cause string
	}{
		{readPush, payload(`"cut \ud83d"`), "unpaired surrogate"},
		{readPush, payload(`NaN`), `"NaN"`},
		{readPush, payload(`-Infinity`), `"Infinity"`},
		{readPush, payload(`'a'`), `"'"`},
		{readPush, payload(`timeout`), `"t"`},
		{readPush, payload(`"C:\Users"`), `\U`},
		{readPush, payload(`1,"transactionId":".."`), "URL"},
		{readPush, "\xff\xfe{\x00", "UTF-16"},
		{readPush, "\x1f\x8b\x08", "gzip"},
		{readAck, `{"Status":"ok","STATUS":"dlq"}`, `"status"`},
		{readAck, `{"TransactionId":"\ud83d"}`, "unpaired surrogate"},
		{readExtend, `{"Seconds":1,"SECONDS":2}`, `"seconds"`},
		{readPop, `consumer_group=a&ConsumerGroup=b`, "consumerGroup twice"},
		{readPop, `timeout=1&timeout=2`, "twice"},
		{readPop, `leaseSeconds=9007199254740991`, "at most 2147483647"},
		{readPop, `leases=-1`, "leases must not be negative"},
		{readPop, `subscriptionFrom=1577836800`, "subscriptionFrom"},
		{printed(ScanConfigure), `{"queue":"q","ttl":2592000000}`, "2147483647"},
		{printed(ScanFetch), `{"entries":{}}`, "entries must be an array"},
	} {
		if _, err := c.read(c.input); err == nil || !strings.Contains(err.Error(), c.cause) || strings.Contains(err.Error(), "timeout") {
			t.Errorf("%q: %v, want it to name %s", c.input, err, c.cause)
		}
	}
}

func TestListsAreAcceptedUpToTheirLimit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		read          func(string) (string, error)
		body, element string
		limit         int
	}{
		{readPush, `{"items":[%s]}`, `{"queue":"q","payload":1}`, MaxPushItems},
		{readAcks, `{"acknowledgments":[%s]}`, `{}`, MaxAcks},
		{readTransaction, `{"operations":[%s]}`, `{"type":"push","items":[]}`, maxOperations},
		{readTransaction, `{"operations":[%s]}`, `{"type":"push","queue":"q"}`, MaxPushItems},
		{readTransaction, `{"operations":[%s]}`, `{"type":"ack","transactionId":"t","partitionId":"p"}`, MaxAcks},
		{readTransaction, `{"operations":[{"type":"push","queue":"q"}],"requiredLeases":[%s]}`, `"l"`, maxRequiredLeases},
	} {
		full := strings.Repeat(","+c.element, c.limit)
		if _, err := c.read(fmt.Sprintf(c.body, full[1:])); err != nil {
			t.Errorf("%d of %s: %v", c.limit, c.element, err)
		}
		if _, err := c.read(fmt.Sprintf(c.body, c.element+full)); err == nil || !strings.Contains(err.Error(), fmt.Sprint("more than ", c.limit)) {
			t.Errorf("one too many of %s: %v", c.element, err)
		}
	}
}

func TestSubscriptionFromSpellings(t *testing.T) {
	t.Parallel()
	for _, from := range []string{
		"2020-01-01", "2020-01-01T00:00:00", "2020-01-01+00:00:00.000", "2020-01-01T01:00:00+01:00", "2020-01-01%2001:00:00+01:00", "1577836800000",
		"2020-01-01T01:00:00%2B0100", "2020-01-01T01:00:00+0100", "2020-01-01%2000:00:00%2B00", "2019-12-31+19:00:00.0-05", "2020-01-01T00:00", "2020-01-01T00:00Z",
	} {
		q, err := ParsePopQuery([]byte("consumerGroup=g&subscriptionFrom=" + from))
		if mode, at := q.Start("new"); err != nil || mode != SeedTimestamp || !at.Equal(time.Unix(1577836800, 0)) {
			t.Errorf("%s: mode %d at %v, %v", from, mode, at, err)
		}
	}
}

func TestEveryDeletingRouteChecksItsFilters(t *testing.T) {
	t.Parallel()
	for _, r := range slices.DeleteFunc(slices.Clone(Routes), func(r Route) bool { return r.Method != "DELETE" && !r.Destructive() }) {
		if r.CheckFilters([]byte("x=1"), nil) == nil || r.CheckFilters(nil, []byte(`{"partitions":["a"]}`)) == nil {
			t.Errorf("%s ignores an unknown filter", r.Name())
		}
		if err := r.CheckFilters(nil, []byte("{ }")); err != nil {
			t.Errorf("%s: %v", r.Name(), err)
		}
	}
}
