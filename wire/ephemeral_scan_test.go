package wire

import "testing"

func TestEphemeralOptionsAcceptOtherSpellings(t *testing.T) {
	c, err := ScanEphemeralConfig([]byte(`{"queue":"q","options":{"ttl_seconds":5,"window_buffer":{"Count":3}}}`))
	if err != nil || c.Options.TTLSeconds != 5 || c.Options.Window.Count != 3 {
		t.Errorf("options = %+v, %v; want a TTL of 5 and a window of 3", c.Options, err)
	}
	for _, options := range []string{`{"ttl":5}`, `{"ttl_seconds":5,"TTLSeconds":6}`, `{"windowBuffer":{"size":1}}`} {
		if _, err := ScanEphemeralConfig([]byte(`{"queue":"q","options":` + options + `}`)); err == nil {
			t.Errorf("options %s were accepted", options)
		}
	}
}
