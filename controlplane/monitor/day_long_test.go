//go:build long

package monitor

import "testing"

func TestWholeDayOfNoiseAndIncidents(t *testing.T) { replayDay(t, 24*3600) }
