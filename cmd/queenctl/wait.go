package main

import (
	"context"
	"strings"
	"time"

	"github.com/queengate/queengate/client"
)

// quietWait is the longest pause for a rate limit that goes unreported.
const quietWait = 3 * time.Second

// waitOut returns the policy for 429 responses. A plan's rate limit ends by itself and is waited out, so that a large push
// runs at the speed of the plan. Other causes, such as a paused cluster or a full queue, end the command.
func (a *app) waitOut() func(context.Context, *client.Error, time.Duration) bool {
	var reported time.Time
	return func(ctx context.Context, refusal *client.Error, pause time.Duration) bool {
		if refusal.Limit == nil && refusal.Code != "" { // without a code, it comes from a proxy's rate limit
			return false
		}
		if refusal.Limit != nil && (refusal.Limit.Unit == "messages_per_second" || refusal.Limit.Unit == "bytes_per_second") {
			a.pushRateWaits.Add(1)
		}
		isRate := refusal.Limit != nil && strings.HasSuffix(refusal.Limit.Unit, "_per_second")
		if (!isRate || pause > quietWait || refusal.Attempts > 5) && time.Since(reported) > time.Minute {
			reported = time.Now()
			a.notef("Waiting to retry: %v", refusal)
		}
		select {
		case <-time.After(pause):
			return true
		case <-ctx.Done():
			return false
		case <-a.stopWaiting:
			return false
		}
	}
}
