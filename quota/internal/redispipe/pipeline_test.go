package redispipe

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/redistest"
)

// After an outage, every cluster renews its leases at once. A full pipeline of those calls would start the next outage.
func TestARoundTripHasFewCostlyCalls(t *testing.T) {
	var sizes []int
	p := Pipeline{Background: time.Minute, Observe: func(calls int, _ time.Duration, _ error) { sizes = append(sizes, calls) }}
	p.Configure(redistest.Options(t), nil, nil)
	key := "test:" + uuid.NewString()
	for i := range 16 + 130 {
		p.Send(0, &Call{Script: Month, Keys: []string{key}, Cost: 16 * max(0, min(1, 16-i))})
	}
	p.Flush(0)
	if err := p.Close(); err != nil || !slices.Equal(sizes, []int{8, 8, 128, 2}) {
		t.Errorf("the round trips had %v calls; error %v", sizes, err)
	}
}

// After a pause of the gateway or of Redis, decisions of many clusters wait at once. Together they could exceed the budget.
func TestARoundTripServesFewClusters(t *testing.T) {
	var sizes []int
	p := Pipeline{Background: time.Minute, Observe: func(calls int, _ time.Duration, _ error) { sizes = append(sizes, calls) }}
	p.Configure(redistest.Options(t), nil, nil)
	for range 70 {
		p.Send(0, &Call{Script: Month, Keys: []string{"test:{" + uuid.NewString() + "}"}})
	}
	p.Flush(0)
	if err := p.Close(); err != nil || !slices.Equal(sizes, []int{32, 32, 6}) {
		t.Errorf("the round trips had %v calls; error %v", sizes, err)
	}
}

// Otherwise a request could wait for many slow round trips in a row.
func TestRoundTripsAheadOfARequestHaveItsBudget(t *testing.T) {
	for _, awaited := range []bool{false, true} {
		p := Pipeline{Budget: time.Nanosecond, Background: time.Minute, OnOutage: func(error) {}, Observe: func(int, time.Duration, error) {}}
		p.Configure(redistest.Options(t), nil, nil)
		keys := []string{"test:" + uuid.NewString()}
		first, second := &Call{Script: Month, Keys: keys, Cost: maxPipeline}, &Call{Script: Month, Keys: keys}
		if awaited {
			second.Done = make(chan struct{})
		}
		p.Flush(0, first, second)
		if err := p.Close(); err != nil || (first.Err != nil) != awaited {
			t.Errorf("the second call is awaited: %t; the first ended with %v, and Close with %v", awaited, first.Err, err)
		}
	}
}

func TestARequestGivesUpBehindAHangingBackgroundCall(t *testing.T) {
	p := Pipeline{Budget: time.Millisecond, Background: time.Minute, OnOutage: func(error) {}}
	hang := make(chan struct{})
	p.Observe = func(int, time.Duration, error) { <-hang }
	p.Configure(redistest.Options(t), nil, nil)
	keys := []string{"test:" + uuid.NewString()}
	p.Flush(0, &Call{Script: Month, Keys: keys})
	testkit.Eventually(t, time.Minute, "the background call is sent", func() bool { return p.Queued(0) == 0 })

	request := &Call{Script: Month, Keys: keys, Done: make(chan struct{})}
	p.Send(0, request)
	p.Await(0, request)
	if !errors.Is(request.Err, ErrUnavailable) || !errors.Is(p.Failure(), context.DeadlineExceeded) {
		t.Errorf("the request ended with %v, and the pipeline's failure is %v", request.Err, p.Failure())
	}
	close(hang)
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}
