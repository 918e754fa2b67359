package refusals

import (
	"cmp"
	"fmt"

	"github.com/queengate/queengate/plans"
	"github.com/queengate/queengate/wire"
)

// limitFixes says what a tenant can do about each limit.
var limitFixes = map[string]string{
	plans.LimitRequests:       "Retry after Retry-After, and send fewer requests by batching and long polling.",
	plans.LimitMessages:       "Retry after Retry-After, and push more slowly. Deliveries count too, unless the plan has a delivery rate.",
	plans.LimitDelivery:       "Retry after Retry-After, and consume more slowly or with fewer groups.",
	plans.LimitKeyRequests:    "Retry after Retry-After, and send fewer requests with this key.",
	plans.LimitKeyMessages:    "Retry after Retry-After, and push more slowly with this key.",
	plans.LimitKVReads:        "Retry after Retry-After, and read keys less often.",
	plans.LimitKVWrites:       "Retry after Retry-After, and write keys less often.",
	plans.LimitQueues:         "Delete unused queues.",
	plans.LimitPartitions:     "Reuse existing partitions.",
	plans.LimitParked:         "Run fewer waiting consumers.",
	plans.LimitPayload:        "Shrink the payload, or store it elsewhere and send a reference.",
	plans.LimitBatch:          "Split the batch.",
	plans.LimitBody:           "Split the request.",
	plans.LimitStorage:        "Delete messages, dead letters or queues, or shorten the retention.",
	plans.LimitRetention:      "Configure the queue with a retention within the limit.",
	plans.LimitMonth:          "Send no more than the quota has left, or wait for the next calendar month.",
	wire.LimitKVRows:          "Delete keys or let them expire.",
	wire.LimitKVBytes:         "Delete keys or store smaller values.",
	wire.LimitTimers:          "Cancel timers or wait until some have fired.",
	wire.LimitTimerHorizon:    "Use a shorter delay.",
	wire.LimitStreamQueries:   "Delete unused stream queries.",
	wire.LimitEphemeralBytes:  "Consume or reset ephemeral queues.",
	wire.LimitEphemeralQueues: "Delete unused ephemeral queues.",
	wire.LimitGroups:          "Delete unused consumer groups, and let the processes of a service share one group.",
	"refusals":                "Fix the client that sends malformed or oversized bodies, or that retries without waiting.",
	"redrives":                "Wait for a redrive to finish, or cancel one.",
	"registrations":           "Create the queues first, or delete unused consumer groups.",
	"dashboard":               "Close some dashboard tabs.",
}

var codeFixes = map[wire.Code]string{
	wire.Unauthorized:     "Send a valid API key or token in the Authorization header. A revoked key must be replaced.",
	wire.AuthThrottled:    "Replace the invalid API key that this address keeps sending.",
	wire.KeyExpired:       "Create a new API key and give it to the client.",
	wire.Forbidden:        "Use a credential of this cluster that has the route's scope or role, from an address that it allows.",
	wire.ClusterUnknown:   "Send the request to the cluster's own host or to a shared host.",
	wire.FeatureGated:     "Ask the operator for a plan that includes the feature.",
	wire.ClusterSuspended: "Ask the operator to reactivate the cluster or its tenant.",
	wire.PushBlocked:      "Ask the operator to reactivate the cluster or its tenant. Consuming still works.",
	wire.ExportOnly:       "Ask the operator to reactivate the cluster or its tenant. Reading and deleting still work.",
	wire.RateLimited:      "Retry after Retry-After. If the cluster is paused, ask the operator to resume it.",
	wire.QueueFull:        "Consume from the queue, or configure it with more room.",
	wire.PayloadTooLarge:  "Send a smaller request.",
}

var retryFixes = map[wire.Retry]string{
	wire.Never:      "Correct the request as the message says. Repeating it unchanged will not help.",
	wire.RetryAfter: "Retry after Retry-After, and tell the operator if it persists.",
	wire.Backoff:    "Retry with backoff and the same transaction ids, since the request may have taken effect. Tell the operator if it persists.",
}

// fix says what would make a refused request pass.
func fix(r *wire.Refusal) string {
	general := cmp.Or(codeFixes[r.Code], retryFixes[r.Code.Retry()])
	if r.Limit == nil {
		return general
	}
	advice := cmp.Or(limitFixes[r.Limit.Name], general)
	d, inPlan := plans.Define(r.Limit.Name)
	field := d.Column
	switch {
	case !inPlan:
		return advice
	case r.Limit.Limit == 0:
		advice = "The limit is zero, so retrying will not help."
	case r.Code == wire.BatchExceedsBurst:
		advice, field = fmt.Sprintf("Send at most %.0f %s per request.", r.Limit.Limit, r.Limit.Unit), d.Burst
	}
	if field == "" {
		return advice + " An admin of the cluster can raise the key's own limits."
	}
	return fmt.Sprintf("%s An operator can raise %s in plan %s or in the cluster's overrides.", advice, field, r.Plan)
}
