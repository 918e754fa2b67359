package client

import (
	"strings"
	"testing"
	"time"
)

func TestAnUnclearStartIsRefused(t *testing.T) {
	t.Parallel()
	c, _ := start(t, script(t))
	for want, o := range map[string]PopOptions{
		"must state its start":     {Group: "g"},
		"invalid SubscriptionMode": {Group: "g", SubscriptionMode: "earliest"},
		"need a Group":             {SubscriptionMode: FromNew},
	} {
		_, popErr := c.Pop(t.Context(), "q", o)
		options := ConsumeOptions{PopOptions: o}
		for i, err := range []error{popErr, c.Consume(t.Context(), "q", nil, options), c.ConsumeBatch(t.Context(), "q", nil, options)} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("call %d with %+v: got %v, want %q", i, o, err, want)
			}
		}
	}
}

func TestAnUnclearSeekIsRefused(t *testing.T) {
	t.Parallel()
	c, _ := start(t, script(t))
	for _, to := range []Position{{}, {Time: time.Now(), End: true}} {
		if err := c.Seek(t.Context(), "g", "q", "", to); err == nil || !strings.Contains(err.Error(), "End") {
			t.Errorf("seek to %+v: got %v, want an error that names End", to, err)
		}
	}
}
