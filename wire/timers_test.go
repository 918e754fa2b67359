package wire

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
)

const validTimer = `{"op":"schedule","queue":"q","timerKey":"k","delayMs":1.0001,"txn":"t","payload":"MQ=="}`

func TestScanTimersRefusals(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ old, new, reason string }{
		{`"schedule"`, `"snooze"`, "unknown_op"},
		{`"q"`, `null`, "queue_required"},
		{`"k"`, `""`, "key_required"},
		{`"k"`, `".."`, "malformed"},
		{`"t"`, `""`, "txn_required"},
		{`"t"`, `"\u0000"`, "malformed"},
		{`1.0001`, `"1"`, "delay_required"},
		{`1.0001`, `null`, "delay_required"},
		{`"MQ=="`, `null`, "payload_required"},
		{`"MQ=="`, `{}`, "payload_not_base64"},
		{`MQ==`, `MQ`, "payload_not_base64"},
		{`MQ==`, base64.StdEncoding.EncodeToString([]byte(`1,"headers":{}`)), "payload_not_json"},
		{`{`, `{"delay_seconds":1,`, "delay_required"},
		{`{`, `{"partition":"",`, "partition_empty"},
		{`{`, `{"deliver_at":1,`, "server_owned_field"},
		{`{`, `{"_x":1,`, "server_owned_field"},
		{`{`, `{"encrypted":true,`, "encrypted_conflict"},
		{`{`, `{"payloadZstd":true,`, "payload_not_zstd"},
		{`{`, `{"queue":"r",`, "malformed"},
		{`{`, `{"op":"cancel","queue":"q","timerKey":"k"},{`, "duplicate_key"},
	} {
		_, err := ScanTimers([]byte("[" + strings.Replace(validTimer, tt.old, tt.new, 1) + "]"))
		if e := AsError(err); e == nil || e.Code != TimersBadRequest || !strings.Contains(e.Members, tt.reason) {
			t.Errorf("%s for %s: %v, want %s", tt.new, tt.old, err, tt.reason)
		}
	}
}

func TestTimerDelayIsNeverShortened(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]time.Duration{"1.0001": 1001 * time.Microsecond, "-5": 0, "1e999": 1e18} {
		ops, err := ScanTimers([]byte("[" + strings.Replace(validTimer, "1.0001", text, 1) + "]"))
		if err != nil || ops[0].Delay != want {
			t.Errorf("%s: %+v, %v", text, ops, err)
		}
	}
}

func TestTimerLimitsApplyAfterDecompression(t *testing.T) {
	t.Parallel()
	encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest))
	for _, tt := range []struct {
		count, size int
		refusal     Code
	}{{4, 1 << 20, ""}, {5, 1 << 20, PayloadTooLarge}, {1, 1<<20 + 1, PayloadTooLarge}, {1, 9 << 20, PayloadTooLarge}, {256, 1, ""}, {257, 1, TimersBadRequest}} {
		payload := encoder.EncodeAll([]byte(strings.Repeat("1", tt.size)), nil)
		var list []object
		for i := range tt.count {
			list = append(list, object{"op": "schedule", "queue": "q", "timerKey": fmt.Sprint(i), "delayMs": 0, "txn": "t", "payload": payload, "payloadZstd": true})
		}
		body, _ := json.Marshal(list)
		ops, err := ScanTimers(body)
		if err != nil && AsError(err).Code != tt.refusal || err == nil && (tt.refusal != "" || ops[0].Size() != tt.size) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

func FuzzScanTimers(f *testing.F) {
	f.Add([]byte("[" + validTimer + "]"))
	f.Add([]byte(`{"operations":[{"headers":{"a":"\""},` + validTimer[1:] + `]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		ops, _ := ScanTimers(body)
		for _, op := range ops {
			if !op.Cancel {
				checkContent(t, op.PushItem)
			}
		}
	})
}
