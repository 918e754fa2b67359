package park

import (
	"testing"
	"time"
)

func TestOnlyTheAlarmOfAFinishedJobIsDropped(t *testing.T) {
	t.Parallel()
	// Each way sends its statement, and returns the function that reports the result.
	for way, send := range map[string]func(*Registry) func(){
		"ack": func(reg *Registry) func() {
			sent := time.Now()
			return func() { reg.JobsFinished(key, 7, sent) }
		},
		"probe": func(reg *Registry) func() {
			s := reg.Suspects(1)[0]
			return func() { reg.Probed(s, nil) }
		},
	} {
		for name, newJob := range map[string]bool{"alone": false, "overtaken by a new job": true} {
			t.Run(way+"/"+name, func(t *testing.T) {
				bubble(t, func(t *testing.T, reg *Registry) {
					worker := reg.Join(key, Pin{})
					defer worker.Leave()
					worker.ReadySet().SetShared(1)
					run := func(offset int64) {
						reg.Notify(tenant, key.Queue, 7, offset, 1)
						worker.Reserve(1)
						worker.Report([]Outcome{{Kind: Shared, Last: offset, MaxBatch: 1, Running: true, Until: time.Now().Add(time.Minute)}})
					}
					run(0)
					time.Sleep(time.Second)
					report := send(reg)
					if newJob {
						run(1)
					}
					report()
					if woken := worker.Wait(time.Now().Add(time.Hour), nil) == Ready; woken != newJob {
						t.Errorf("woken at the end of the lease: %v", woken)
					}
				})
			})
		}
	}
}
