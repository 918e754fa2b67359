package main

import (
	"bytes"
	"testing"
	"time"

	"github.com/queengate/queengate/wire"
)

func TestPayloadsCompressLikeApplicationData(t *testing.T) {
	t.Parallel()
	ratio := compressionRatio(100)
	t.Logf("ratio %.2f, for example %s", ratio, payloadOf(0))
	if ratio < 2 || ratio > 4 {
		t.Errorf("100 payloads compress %.1f to 1, want between 2 and 4", ratio)
	}
}

func TestPayloadsVaryWithinAndBetweenRequests(t *testing.T) {
	t.Parallel()
	m := (&target{head: "Host: h\r\n"}).pushRequest("orders", 100)
	distinct := map[string]bool{}
	for range 2 {
		_, body, _ := bytes.Cut(m.next(time.Unix(1_800_000_000, 0)), []byte("\r\n\r\n"))
		err := wire.ScanPush(body, func(_ int, item wire.PushItem) error {
			distinct[string(item.Payload)] = true
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if len(distinct) != 200 {
		t.Errorf("200 messages have %d distinct payloads", len(distinct))
	}
}
