package main

import (
	"strings"
	"testing"
)

func TestSoakLedgerDetectsBadDeliveries(t *testing.T) {
	t.Parallel()
	const start = 7 * serialsPerTenant
	for name, c := range map[string]struct {
		serial, payload int64
		first           bool
		err             string
	}{
		"next in the partition": {start + soakPartitions, start + soakPartitions, true, ""},
		"another partition":     {start + 2, start + 2, true, ""},
		"redelivery":            {start, start, false, ""},
		"gap":                   {start + 2*soakPartitions, start + 2*soakPartitions, false, "before its predecessor"},
		"another tenant":        {1, 1, false, "another tenant"},
		"wrong payload":         {start + 1, start + 2, false, "wrong payload"},
	} {
		l := soakLedger{tenant: 7}
		if _, err := l.verify(start, payloadOf(start)); err != nil {
			t.Fatal(err)
		}
		first, err := l.verify(c.serial, payloadOf(c.payload))
		if first != c.first || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: got %v, %v; want %v, %q", name, first, err, c.first, c.err)
		}
	}
}
