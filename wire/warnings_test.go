package wire

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const usualHeaders = "Host: example.com\r\nAuthorization: Bearer key\r\nAccept: */*\r\nUser-Agent: test\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n"

// parserOf returns a function that reads "METHOD /path?query [body]" as a broker does.
func parserOf(t testing.TB, request string) func(*Parser) error {
	f := append(strings.SplitN(request, " ", 3), "")
	path, rawQuery, _ := strings.Cut(f[1], "?")
	if !strings.HasPrefix(path, "/streams/") {
		path = "/api/v1" + path
	}
	r, params, err := Match(f[0], []byte(path))
	if err != nil {
		t.Fatal(err)
	}
	headers, query, body := []byte(usualHeaders), []byte(rawQuery), []byte(f[2])
	return func(p *Parser) (err error) {
		if err := p.CheckRequest(r, headers, query, body); err != nil {
			return err
		}
		switch r.Op {
		case OpPush:
			err = p.ScanPush(body, func(int, PushItem) error { return nil })
		case OpPop:
			_, err = ParsePopQuery(query)
		case OpAck, OpAckBatch:
			if _, err = ParseNextPop(query); err == nil {
				_, err = p.ScanAck(body, r.Op == OpAckBatch)
			}
		case OpExtend:
			_, _, err = p.ScanSharedExtend(body)
		case OpTransaction:
			_, err = p.ScanTransaction(body)
		case OpConfigure:
			_, err = p.ScanConfigure(body)
		case OpKV:
			_, err = p.ScanKV(r.Op, params, body)
		case OpTimers:
			_, err = p.ScanTimers(body)
		case OpStreamCycle:
			_, err = p.ScanCycle(body)
		case OpEphemeralPush:
			_, err = p.ScanEphemeralPush(body)
		case OpEphemeralAck:
			_, err = p.ScanEphemeralAcks(body)
		case OpSeekQueue:
			_, err = p.ScanSeek(body)
		case OpSeekPartition:
			_, err = p.ScanPartitionSeek(body)
		}
		return err
	}
}

func TestWarnings(t *testing.T) {
	for _, tt := range []struct{ request, want string }{
		{pushItemOf + `"colour":5},{"queue":"q","payload":1,"colour":5}]}`, "field 'colour' is ignored"},
		{pushItemOf + `"job_id":"a","transactionId":"a"}]}`, "did you mean transactionId?"},
		{pushItemOf + `"Queue":"r"}]}`, "another spelling of the field 'queue' is ignored"},
		{pushItemOf + `"a\r\n\"<é":1}]}`, "field 'a%0D%0A%22%3C%C3%A9' is ignored"},
		{pushItemOf + `"delayMs":null,"traceId":"t","transaction_id":"a"}]}`, ""},
		{`POST /ack {"success":true}`, "field 'success' is ignored"},
		{`POST /ack {"status":"failed","error":"boom"}`, ""},
		{`POST /ack?queue=q {}`, "without next=true"},
		{`POST /ack/batch {"acknowledgments":[{"consumerGroup":"g"}],"consumerGroup":"g"}`, ""},
		{`POST /lease/l/extend {"seconds":null}`, ""},
		{configureOf + `"ttl":5,"options":{}}`, "field 'ttl' is ignored; it belongs inside options"},
		{configureOf + `"minPopWaitTime":"99999"}`, "is read as 60000"},
		{configureOf + `"namespace":"n","options":{"leaseTime":"30"}}`, ""},
		{operationOf + `"transactionId":"t","partitionId":"p","type":"ack"}]}`, ""},
		{operationOf + `"type":"push","queue":"q","items":[{"queue":"q"}]}]}`, "belong in each item"},
		{operationOf + `"type":"push","queue":"q","payload":1,"data":2}]}`, "field 'data' is ignored"},
		{operationOf + `"type":"push","queue":"q","traceId":"t"}]}`, "not a UUID"},
		{`POST /kv [{"op":"get","ns":"n","key":"k","ttlSeconds":5,"limit":0}]`, "field 'ttlSeconds' is ignored"},
		{popOf + "wiat=true", "query parameter 'wiat' is ignored; did you mean wait?"},
		{popOf + "batch=0", "is read as 1"},
		{popOf + "batch=1&Batch=2", "another spelling of the query parameter batch"},
		{popOf + "consumer_group=a+b&subscriptionMode=NEW&frames=true&", ""},
		{popOf + "subscriptionMode=new", "ignored without a consumerGroup"},
		{popOf + "subscriptionFrom=now", "ignored without a consumerGroup"},
		{popOf + "subscriptionMode=all&subscriptionFrom=", ""},
		{`GET /dlq {"queue":"q"}`, "the body is ignored"},
		{partialSeek + "{}", "goes to the end"},
	} {
		var p Parser
		if err := parserOf(t, tt.request)(&p); err != nil {
			t.Errorf("%s: %v", tt.request, err)
		}
		got := ParseWarnings(string(p.Header()))
		if len(got) != min(len(tt.want), 1) || !strings.Contains(strings.Join(got, ""), tt.want) {
			t.Errorf("%s: got %q, want %q", tt.request, got, tt.want)
		}
	}
}

func TestWarningsAreBounded(t *testing.T) {
	var fields []string
	for i := range 1000 {
		fields = append(fields, fmt.Sprintf(`"%d%s":1`, i, strings.Repeat("é", 100)))
	}
	var p Parser
	if err := parserOf(t, "POST /ack {"+strings.Join(fields, ",")+"}")(&p); err != nil {
		t.Fatal(err)
	}
	if got := ParseWarnings(string(p.Header())); len(got) != maxQuotedWarnings+1 || !slices.Equal(got, p.Warnings()) {
		t.Errorf("got %q, want %d warnings and a note", got, maxQuotedWarnings)
	}
	p = Parser{}
	p.Warn("short", strings.Repeat("x", maxWarningHeader))
	if got := ParseWarnings(string(p.Header())); !slices.Equal(got, []string{"short", moreWarnings}) {
		t.Errorf("got %q, want the short warning and a note", got)
	}
}

func TestOptionsInStringsAreValidated(t *testing.T) {
	for _, option := range []string{`"leaseTime":""`, `"leaseTime":"0"`, `"leaseTime":"30s"`, `"leaseTime":"1.5"`, `"leaseTime":"null"`, `"leaseTime":"true"`, `"unordered":"1"`, `"unordered":"true1"`} {
		if _, err := ScanConfigure([]byte(`{"queue":"q",` + option + `}`)); err == nil || !strings.Contains(err.Error(), "must be") {
			t.Errorf("%s: got %v, want a refusal of the value", option, err)
		}
	}
}

// BenchmarkCorrectRequest shows what looking for mistakes costs a request that has none.
func BenchmarkCorrectRequest(b *testing.B) {
	for _, tt := range []struct{ name, request string }{
		{"push", `POST /push {"items":[{"queue":"orders","partition":"c-17","transactionId":"t-1","payload":{"n":1}}]}`},
		{"pop", "GET /pop/queue/orders?batch=10&wait=true&timeout=30000&consumerGroup=billing&subscriptionMode=all"},
		{"ack", `POST /ack {"transactionId":"t-1","partitionId":"p-1","leaseId":"l-1","consumerGroup":"billing","status":"completed"}`},
	} {
		for _, p := range []*Parser{nil, {}} {
			b.Run(fmt.Sprintf("%s/warnings=%t", tt.name, p != nil), func(b *testing.B) {
				parse := parserOf(b, tt.request)
				b.ReportAllocs()
				for b.Loop() {
					if err := parse(p); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
