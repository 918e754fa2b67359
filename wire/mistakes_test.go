package wire

import (
	"slices"
	"strings"
	"testing"
)

const (
	pushItemOf  = `POST /push {"items":[{"queue":"q","payload":1,`
	ackOf       = `POST /ack {"transactionId":"t","partitionId":"p",`
	batchOf     = `POST /ack/batch {"acknowledgments":[{"transactionId":"t","partitionId":"p"`
	configureOf = `POST /configure {"queue":"q",`
	operationOf = `POST /transaction {"operations":[{`
	ackInTx     = operationOf + `"type":"ack","transactionId":"t","partitionId":"p"`
	timerOf     = `POST /timers [{"queue":"q","txn":"t","payload":"MQ==",`
	cycleOf     = `POST /streams/v1/cycle {"query_id":"0198f000-0000-7000-8000-000000000001",` +
		`"partition_id":"0198f000-0000-7000-8000-000000000002",`
	popOf       = "GET /pop/queue/q?"
	queueSeek   = "POST /consumer-groups/g/queues/q/seek "
	partialSeek = "POST /consumer-groups/g/queues/q/partitions/p/seek "
)

func TestKnownMistakesAreRefused(t *testing.T) {
	for _, tt := range []struct{ request, want string }{
		{pushItemOf + `"delayMs":5}]}`, "field 'delayMs' is not supported here; to deliver a message later"},
		{pushItemOf + `"run_at":"2030-01-01T00:00:00Z"}]}`, "'run_at'"},
		{pushItemOf + `"partiton":"eu"}]}`, "did you mean partition?"},
		{pushItemOf + `"key":"eu","partition":null}]}`, "use partition"},
		{pushItemOf + `"Partition":"a","partition":"b"}]}`, "partition is also given in another spelling"},
		{pushItemOf + `"job_id":"a"}]}`, "use transactionId"},
		{pushItemOf + `"priority":1}]}`, "'priority'"},
		{pushItemOf + `"maxRetries":0}]}`, "set retryLimit on the queue"},
		{pushItemOf + `"replace":true}]}`, "only a delayed push"},
		{pushItemOf + `"dedupUntil":"started"}]}`, "needs a transactionId"},
		{`POST /push {"partition":"a","items":[{"queue":"q","payload":1}]}`, "move it into each item"},
		{`POST /push {"delay":5,"items":[]}`, "'delay'"},
		{`POST /push?delaySeconds=5 {"items":[]}`, "query parameter 'delaySeconds'"},

		{ackOf + `"error":"boom"}`, "an ack with an error needs a status"},
		{ackOf + `"error":"boom","status":null}`, "needs a status"},
		{ackOf + `"success":false}`, "'success' is not supported here; without a status"},
		{ackOf + `"type":"nack"}`, "'type'"},
		{ackOf + `"staus":"failed"}`, "did you mean status?"},
		{ackOf + `"status":"Completed"}`, "status must be"},
		{ackOf + `"status":""}`, "status must be"},
		{ackOf + `"group":"g"}`, "use consumerGroup"},
		{ackOf + `"status":"retry","retryAfter":5}`, "use delayMs"},
		{`POST /ack?consumerGroup=g {}`, "needs next=true"},
		{`POST /ack?status=failed {}`, "belong in the body"},
		{`POST /ack?next=true&queue=q&group=g {}`, "use consumerGroup"},
		{`POST /ack?next=true&queue=q&consumerGroup=g&subscriptionMode=latest {}`, "subscriptionMode must be"},
		{batchOf + `,"error":"boom"}]}`, "needs a status"},
		{batchOf + `}],"status":"failed"}`, "set status in each acknowledgment"},
		{batchOf + `,"consumerGroup":"g"}]}`, "belongs beside acknowledgments"},
		{batchOf + `,"group":"h"},{"consumerGroup":"g"}],"consumerGroup":"g"}`, "belongs beside"},

		{ackInTx + `,"error":"boom"}]}`, "needs a status"},
		{ackInTx + `,"success":false}]}`, "'success'"},
		{ackInTx + `}],"consumerGroup":"g"}`, "in each ack operation"},
		{ackInTx + `}],"requiredLease":["l"]}`, "did you mean requiredLeases?"},
		{operationOf + `"type":"push","queue":"q","delayMs":5}]}`, "'delayMs'"},
		{operationOf + `"type":"push","items":[{"queue":"q","delayMs":5}]}]}`, "'delayMs'"},
		{operationOf + `"type":"push","queue":"q","body":1}]}`, "use payload"},
		{operationOf + `"type":"push","partition":"p","items":[{"queue":"q"}]}]}`, "belong in each item"},

		{`POST /lease/l/extend {"seconds":"30"}`, "seconds must be a whole number"},
		{`POST /lease/l/extend {"seconds":0}`, "at least 1"},
		{`POST /lease/l/extend {"duration":30}`, "use seconds"},
		{`POST /lease/l/extend seconds=30`, "bad body"},

		{configureOf + `"unorderd":true}`, "did you mean unordered?"},
		{configureOf + `"options":{"maxRetries":10}}`, "use retryLimit"},
		{configureOf + `"options":{"encryption":true}}`, "use encryptionEnabled"},
		{configureOf + `"unordered":true,"options":{}}`, "unordered belongs inside options"},

		{timerOf + `"op":"schedule","timerKey":"k","delayMs":5,"dedupUntil":"started"}]`, "need the op push"},
		{timerOf + `"op":"schedule","timerKey":"k","delayMs":5,"runAt":"2030-01-01T00:00:00"}]`, "runAt must be a time with its zone"},
		{timerOf + `"op":"push","delayMs":5,"partiton":"a"}]`, "did you mean partition?"},
		{cycleOf + `"ack":{"leaseId":"l","error":"boom"}}`, "'error'"},
		{cycleOf + `"group":"g"}`, "use consumer_group"},
		{cycleOf + `"push_items":[{"queue":"","payload":1}]}`, "queue must not be empty"},
		{cycleOf + `"push_items":[{"queue":"q","payload":1,"delayMs":5}]}`, "'delayMs'"},
		{`POST /ephemeral/push {"queue":"q","messages":[{"payload":1,"delayMs":5}]}`, "'delayMs'"},
		{`POST /ephemeral/ack {"queue":"q","acks":[{"id":"1","error":"boom"}]}`, "needs a status"},
		{`POST /ephemeral/ack {"queue":"q","acks":[{"id":"1"}],"status":"failed"}`, "in each acknowledgment"},

		{popOf + "group=audit", "query parameter 'group' is not supported here; use consumerGroup"},
		{popOf + "consumerGrup=audit", "did you mean consumerGroup?"},
		{popOf + "limit=1", "use batch"},
		{popOf + "partition=a", "in the path"},
		{popOf + "leaseSeconds=-1", "must not be negative"},
		{popOf + "consumerGroup=g&subscriptionMode=latest", "subscriptionMode must be all or new"},
		{popOf + ` {"consumerGroup":"g"}`, "a pop takes no body"},

		{queueSeek, "Must specify toEnd=true or a timestamp"},
		{queueSeek + `{}`, "Must specify"},
		{queueSeek + `{"toEnd":null,"timestamp":null}`, "Must specify"},
	} {
		for _, p := range []*Parser{nil, {}} {
			if err := parserOf(t, tt.request)(p); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: got %v, want a refusal with %q", tt.request, err, tt.want)
			}
		}
	}
}

func TestIdempotencyKeyIsRefusedIfARepeatWouldBeStored(t *testing.T) {
	const plain, withID = `{"queue":"q","payload":1}`, `{"queue":"q","payload":1,"transactionId":"a"}`
	cycle := strings.TrimPrefix(cycleOf, "POST /streams/v1/cycle ") + `"consumer_group":"g","push_items":[`
	for _, tt := range []struct {
		op      Op
		body    string
		refused bool
	}{
		{OpPush, `{"items":[` + plain + `]}`, true},
		{OpPush, `{"items":[` + withID + `,` + plain + `]}`, true},
		{OpPush, `{"items":[{"queue":"q","payload":1,"transactionId":""}]}`, true},
		{OpPush, `{"items":[` + withID + `]}`, false},
		{OpPush, `{"items":[` + plain + `,`, false}, // the scan names this fault
		{OpTransaction, `{"operations":[{"type":"push","items":[` + plain + `]}]}`, true},
		{OpTransaction, `{"operations":[{"type":"push","items":[` + withID + `]}]}`, false},
		{OpTransaction, `{"operations":[{"type":"ack","transactionId":"t","partitionId":"p"}]}`, false},
		{OpStreamCycle, cycle + plain + `]}`, true},
		{OpStreamCycle, cycle + withID + `]}`, false},
		{OpEphemeralPush, `{"queue":"q","messages":[{"payload":1}]}`, true},
		{OpTimers, `[{"op":"push","queue":"q","txn":"t","payload":"MQ==","delayMs":1}]`, false},
		{OpAck, `{"transactionId":"t","partitionId":"p"}`, false},
	} {
		for _, header := range []string{"Idempotency-Key", "x-idempotency-key"} {
			var p Parser
			err := p.CheckRequest(&specs[tt.op].Route, []byte(header+": 1\r\n"), nil, []byte(tt.body))
			if (err != nil) != tt.refused || (len(p.Warnings()) == 0) != tt.refused || err != nil && !strings.Contains(err.Error(), header) {
				t.Errorf("%s with %s: got %v and the warnings %q, want refused: %t", tt.body, header, err, p.Warnings(), tt.refused)
			}
		}
	}
}

func TestHeadersThatAskForOtherJobsAreRefused(t *testing.T) {
	for header, refused := range map[string]bool{
		"X-Delay: 5000": true, "X-Queen-Consumer-Group: g": true, "X-Delay: 0": false, "X-Queen-Foo: 1": false,
	} {
		if err := new(Parser).CheckRequest(&specs[OpPush].Route, []byte(header+"\r\n"), nil, nil); (err != nil) != refused {
			t.Errorf("%s: got %v, want refused: %t", header, err, refused)
		}
	}
}

// Each of these has a name that is refused elsewhere, but here the request does what its sender wants.
func TestHarmlessLookalikesAreAccepted(t *testing.T) {
	for _, request := range []string{
		pushItemOf + `"delayMs":0,"priority":0,"replace":false,"runAt":null}]}`,
		pushItemOf + `"id":7,"transaction_id":"t","key":"k","partition":"p"}]}`,
		pushItemOf + `"Partition":"a","partition":"a"}]}`,
		`POST /push {"items":[{"queue":"q","payload":{"delayMs":5,"priority":1}}]}`,
		ackOf + `"success":true}`,
		ackOf + `"success":false,"status":"failed"}`,
		ackOf + `"error":"retried twice","status":"completed"}`,
		ackOf + `"error":""}`,
		ackOf + `"status":"ERROR"}`,
		ackOf + `"id":"m","queue":"q","partition":"a","data":{},"createdAt":"","retryCount":0,"leaseId":"l"}`, // a popped message
		batchOf + `,"consumerGroup":"g"},{"consumerGroup":""}],"consumerGroup":"g"}`,
		configureOf + `"leaseTime":5,"options":{"leaseTime":5,"fifo":true}}`,
		popOf + "group=g&consumerGroup=g",
		popOf + "group=&subscriptionMode=all",
		"GET /dlq?group=g", // it only reads
	} {
		if err := parserOf(t, request)(new(Parser)); err != nil {
			t.Errorf("%s: %v", request, err)
		}
	}
}

// The rows are the forms in the sources of each client, with every optional field that it can add.
func TestRequestsOfReleasedClientsAreAccepted(t *testing.T) {
	const (
		trace    = `"traceId":"0198f000-0000-7000-8000-0000000000aa"`
		defaults = `"leaseTime":300,"retryLimit":3,"priority":0,"delayedProcessing":0,"windowBuffer":0,"maxSize":0,` +
			`"retentionSeconds":0,"completedRetentionSeconds":0,"encryptionEnabled":false`
		poll = popOf + "batch=1&wait=true&timeout=30000"
	)
	everyQueenSDK := []string{
		pushItemOf + `"partition":"Default","transactionId":"t",` + trace + `}]}`,
		ackOf + `"status":"failed","error":"boom","consumerGroup":"g","leaseId":"l"}`,
		poll + "&consumerGroup=g&namespace=n&task=t&subscriptionMode=new&subscriptionFrom=now",
	}
	for client, requests := range map[string][]string{
		"Queen's Python, 0.7.4 to 2.6.0": {
			ackOf + `"status":"completed","error":null,"consumerGroup":null}`,
			batchOf + `,"status":"dlq","error":null,"leaseId":"l"}],"consumerGroup":null}`,
			ackInTx + `,"status":"completed","consumerGroup":"g","leaseId":"l"}],"requiredLeases":["l"]}`,
			configureOf + `"namespace":null,"task":null,"options":{` + defaults + `}}`,
			poll + "&consumerGroup=g&partitions=4&conflation=true&autopilot=true&frames=true&autoAck=true",
			timerOf + `"op":"schedule","timerKey":"k","delayMs":5,"partition":"p"}]`,
			cycleOf + `"consumer_group":"g","state_ops":[],"push_items":[{"queue":"q","partition":"p","payload":{}}],` +
				`"ack":{"transactionId":"t","leaseId":"l","status":"completed","count":1},"release_lease":false}`,
			`POST /ephemeral/ack {"queue":"q","group":"g","acks":[{"id":"1","status":"failed","error":"boom"},{"id":"2"}]}`,
			"POST /lease/l/extend",
			queueSeek + `{"toEnd":true}`,
		},
		"Queen's JavaScript": {
			batchOf + `,"status":"retry","error":null}],"consumerGroup":"g"}`,
			poll + "&consumerGroup=g&subscriptionMode=from_beginning",
			poll + "&consumerGroup=g&subscriptionMode=earliest",
			poll + "&consumerGroup=g&subscriptionMode=new-only",
			poll + "&consumerGroup=g&subscriptionMode=timestamp&subscriptionFrom=2026-01-01T00:00:00Z",
			"POST /lease/l/extend {}",
		},
		"Queen's Go": {
			ackInTx + `},{"type":"push","items":[{"queue":"q","partition":"Default","payload":1,"transactionId":"t"}]}],"requiredLeases":[]}`,
			configureOf + `"namespace":"n","options":{"priority":5,"maxSize":10}}`,
			poll + "&autoAck=false&subscriptionMode=all",
			partialSeek + `{}`,
			queueSeek + `{"timestamp":"2026-01-01T00:00:00Z","mode":"beginning"}`,
		},
		"Queen's Rust, 2.7.0": {
			configureOf + `"namespace":"n","mode":"replace","options":{"namespace":"n","ttl":5,"retryDelay":5,"dlqAfterMaxRetries":true}}`,
			cycleOf + `"push_items":[{"queue":"q","partition":"p","payload":1,"messageId":"m"}]}`,
			`POST /lease/l/extend {"seconds":30}`,
			poll + "&leaseSeconds=30",
		},
		"Queen's PHP": {"POST /lease/l/extend []"},
		"Queen's C++": {
			configureOf + `"namespace":"","task":"","options":{` + defaults + `}}`,
			ackInTx + `,"status":"completed"},{"type":"push","items":[{"queue":"q","payload":1}]}],"requiredLeases":[]}`,
		},
		"Queen's dashboard": {partialSeek},
		"Queengate's SDKs, queenctl and OpenAPI document": {
			pushItemOf + `"transactionId":"t","dedupUntil":"started","headers":{"a":"b"}}]}`,
			`POST /push?spool=false {"items":[]}`,
			`POST /ack/batch?next=true&queue=q&partition=p&consumerGroup=g&subscriptionMode=all&batch=1&leases=4&leaseSeconds=30 ` +
				`{"acknowledgments":[{"status":"retry","delayMs":5,"holdPartition":true,"error":"e"}],"consumerGroup":"g"}`,
			timerOf + `"op":"pushUnique","runAt":"2030-01-01T00:00:00+00:00","dedupUntil":"finished","replace":true}]`,
			timerOf + `"op":"schedule","timerKey":"k","delayMs":5,"runAt":"2030-01-01T00:00:00.000Z"}]`,
			`POST /lease/l/extend {"seconds":30,"also":["m"]}`,
			poll + "&subscriptionMode=all",
			configureOf + `"mode":"merge","options":{}}`,
			queueSeek + `{"toEnd":true}`,
		},
	} {
		for _, request := range slices.Concat(everyQueenSDK, requests) {
			if err := parserOf(t, request)(new(Parser)); err != nil {
				t.Errorf("%s: %s: %v", client, request, err)
			}
		}
	}
}
