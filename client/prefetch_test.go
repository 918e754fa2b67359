package client

import (
	"testing"
	"testing/synctest"
	"time"
)

// busyEstimate returns the estimate of workers that have run jobs of the given length for a second.
func busyEstimate(workers int, job, roundTrip time.Duration) *prefetchEstimate {
	e := &prefetchEstimate{workers: workers}
	for range 50 {
		e.noteResponse(true, roundTrip)
	}
	for range max(time.Second/job, 2) {
		var ends []func()
		for range workers {
			ends = append(ends, e.observe(&Message{DeliveryAttempt: 1}))
		}
		time.Sleep(job)
		for _, end := range ends {
			end()
		}
	}
	return e
}

func TestThePrefetchEstimateIsBoundedByTime(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		job, roundTrip time.Duration
		least, most    int
	}{
		"the jobs of two round trips": {10 * ms, 5 * ms, 60, 70},
		"three times the workers":     {ms, 20 * ms, 192, 192},
		"the jobs of 100 ms":          {50 * ms, time.Second, 128, 170},
		"no slow jobs, even far away": {100 * ms, time.Second, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				if got, _ := busyEstimate(64, tt.job, tt.roundTrip).wanted(); got < tt.least || got > tt.most {
					t.Errorf("got %d jobs, want %d to %d", got, tt.least, tt.most)
				}
			})
		})
	}
}

func TestWhatStopsPrefetching(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := busyEstimate(8, time.Millisecond, 20*time.Millisecond)
		want := func(when string, jobs int) {
			t.Helper()
			if got, _ := e.wanted(); got != jobs {
				t.Errorf("%s: got %d jobs, want %d", when, got, jobs)
			}
		}
		defer e.observe(&Message{DeliveryAttempt: 3, Failures: 2})()
		want("beside a job that has only failed", 24)
		end := e.observe(&Message{DeliveryAttempt: 2})
		want("beside a job whose lease has expired", 0)
		end()
		want("after that job", 24)
		e.pause()
		time.Sleep(prefetchPause - time.Millisecond)
		want("soon after a return", 0)
		time.Sleep(time.Millisecond)
		want("after the pause", 24)
		e.noteResponse(false, time.Millisecond)
		want("without an offer", 0)
		e.noteResponse(true, time.Millisecond)
		want("with a new offer, before the next jobs", 0)
	})
}

func TestTheBufferReturnsJobsThatCannotStartInTime(t *testing.T) {
	t.Parallel()
	const roundTrip = 20 * time.Millisecond
	for name, tt := range map[string]struct{ response, returned time.Duration }{
		"a response in time": {roundTrip / 2, roundTrip/2 + maxBufferWait},
		"a slow response":    {200 * time.Millisecond, roundTrip + maxBufferWait},
		"a late response":    {time.Second, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				returned := make(chan *batch, 1)
				p := &prefetchBuffer{estimate: busyEstimate(8, time.Millisecond, roundTrip), giveBack: func(jobs []*batch) {
					for _, b := range jobs {
						returned <- b
					}
				}}
				r, asked := p.ask(1), time.Now()
				time.Sleep(tt.response)
				p.receive(r, []*batch{{}})
				<-returned
				if took := time.Since(asked); took < tt.returned || took > tt.returned+bufferCheckEvery {
					t.Errorf("the job was returned after %v, want %v", took, tt.returned)
				}
				if p.ask(1) != nil || p.reserve() != nil {
					t.Error("the buffer goes on prefetching")
				}
			})
		})
	}
}

func TestNoWorkerWaitsForAJobThatIsNotComing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &prefetchBuffer{estimate: busyEstimate(8, time.Millisecond, 20*time.Millisecond), giveBack: func([]*batch) {}}
		short, silent := p.ask(2), p.ask(1)
		first, second, third := p.reserve(), p.reserve(), p.reserve()
		if silent == nil || third == nil || p.reserve() != nil {
			t.Fatal("want three workers to wait for three jobs")
		}
		job, began := new(batch), time.Now()
		p.receive(short, []*batch{job})
		if <-first != job || <-second != nil || time.Since(began) > 0 {
			t.Error("a short response must serve one worker and dismiss one at once")
		}
		if <-third != nil || time.Since(began) > 300*time.Millisecond {
			t.Errorf("a silent request has held a worker for %v", time.Since(began))
		}
	})
}
