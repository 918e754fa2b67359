package main

import (
	"slices"
	"strings"
	"testing"
	"time"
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

func TestSoakLedgerCountsEachJobOnceInAnyOrder(t *testing.T) {
	t.Parallel()
	l, seen := soakLedger{early: map[int64]bool{}}, map[int64]bool{}
	for _, position := range []int64{2, 1, 2, 0, 1, 3} {
		serial := position * soakPartitions
		if first, err := l.verify(serial, payloadOf(serial)); err != nil || first == seen[serial] {
			t.Errorf("job %d: got %v, %v", position, first, err)
		}
		seen[serial] = true
	}
	if l.delivered[0] != 4 || len(l.early) != 0 {
		t.Errorf("the ledger ends as %+v", l)
	}
}

func TestRecoveryTimeNeedsALastingReturn(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		after     []float64
		took      time.Duration
		recovered bool
	}{
		"at once":           {[]float64{5, 5, 5, 5, 5, 5, 5, 5}, 0, true},
		"after a relapse":   {[]float64{5, 9, 5, 5, 5, 5, 5, 5}, 2 * time.Second, true},
		"too late":          {[]float64{9, 9, 9, 5, 5, 5, 5, 5}, 0, false},
		"nothing delivered": {make([]float64, 8), 0, false},
	} {
		var points []soakPoint
		for i, p99 := range slices.Concat(slices.Repeat([]float64{5}, 8), slices.Repeat([]float64{50}, 8), c.after) {
			points = append(points, soakPoint{time.Duration(i+1) * time.Second, [len(soakSeries)]float64{1: p99}})
		}
		if took, recovered := recoveryTime(points); took != c.took || recovered != c.recovered {
			t.Errorf("%s: got %v, %v; want %v, %v", name, took, recovered, c.took, c.recovered)
		}
	}
}
