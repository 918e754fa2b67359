package wire

import "strings"

// operationDoc is what the OpenAPI document, and so the manual's API reference, says about an operation besides its summary.
type operationDoc struct {
	guide  string // a page of the manual, below /docs/
	errors string // codes that are specific to the operation, separated by spaces
	text   string // Markdown; one to three sentences that do not repeat the summary. The guide has the details
}

// describeOperation adds an operation's description and, on a gateway, its guide, scopes, plan feature and errors.
func describeOperation(op object, r *Route, gateway bool) {
	doc, ok := operationDocs[r.Op]
	if !ok {
		return
	}
	op["description"] = doc.text
	if !gateway {
		return // a broker has no manual, API keys or plans
	}
	op["externalDocs"] = object{"url": "/docs/" + doc.guide}
	if r.Op != OpOpenAPI { // the only route that a gateway serves without a credential
		op["x-scopes"] = classScopes[r.Class]
	}
	errors := strings.Fields(doc.errors)
	if r.RequiredFeature() != "" {
		op["x-feature"] = r.RequiredFeature()
		errors = append(errors, string(FeatureGated))
	}
	if len(errors) > 0 {
		op["x-errors"] = errors
	}
}

// classScopes lists the scopes of which an API key needs one. The scope read:payload includes read.
var classScopes = map[Class][]string{
	ClassProduce:        {"produce"},
	ClassConsume:        {"consume"},
	ClassQueueAdmin:     {"admin"},
	ClassRead:           {"read", "admin"},
	ClassAnyRole:        {"produce", "consume", "read", "admin"},
	ClassProduceOrAdmin: {"produce", "admin"},
	ClassConsumeOrRead:  {"consume", "read", "admin"},
	ClassConsumeOrAdmin: {"consume", "admin"},
}

const (
	pushErrors = "payload_too_large batch_exceeds_burst quota_exceeded storage_quota_exceeded push_blocked"
	ackErrors  = "invalid_lease already_committed ack_unresolvable consumer_not_found partition_not_found"
	kvErrors   = "kv_bad_request kv_disabled kv_unavailable"
)

// operationDocs has an entry for every route that a gateway serves.
var operationDocs = map[Op]operationDoc{
	OpPush:         {"guides/produce", pushErrors, "Appends each item to its partition, and creates missing queues and partitions. A batch is not atomic, so check the `status` of every result. An item whose `transactionId` the partition already has is reported as `duplicate` and not stored again. With `dedupUntil`, the id is free again once its job has started or finished."},
	OpPop:          {"guides/consume", "", "Leases a batch of messages to one consumer of a group. They are delivered again unless you acknowledge them before the lease expires. A group's first pop decides where it starts reading."},
	OpPopPartition: {"guides/consume", "", "Works like a pop of the queue, but reads only the partition with this name."},
	OpPopDiscover:  {"guides/consume", "", "Works like a pop of one queue, but reads every queue that has the given `namespace` or `task` label."},
	OpAck:          {"guides/consume", ackErrors, "Completes a leased message, or reports that it failed. On an ordered queue, completing a message also completes the earlier ones of its partition. A refused ack has status 200, so check `success` and `code` in the result."},
	OpAckBatch:     {"guides/consume", ackErrors, "Works like an ack, for several messages of one consumer group. The response has one result for each."},
	OpExtend:       {"guides/consume", "invalid_lease", "Gives a consumer more time for the messages that it holds. A refused extension has status 200, so check `success`."},
	OpTransaction:  {"guides/transactions", pushErrors, "Commits acks, pushes, key-value writes and timers together. A rollback has status 200, with `success: false` and a `reason`. A transaction with an ack also needs the scope `consume`."},
	OpFetch:        {"guides/read-by-offset", "", "Returns the messages of named partitions from an offset, for readers that track their own position. It takes no lease and affects no consumer group. Check each entry's `error`."},

	OpReleaseLostPops: {
		"reference/client-protocol", "",
		"A pop, or an ack or transaction with `next=true`, may have a new random UUID in the header `X-Pop-Id`. " +
			"This ends the leases of the requests with these ids, so that their messages are delivered again at once. " +
			"Name only requests whose response you have not received and will never use. It is safe to repeat.",
	},

	OpPartitionsChanged: {"guides/read-by-offset", "", "Lists a queue's partitions for a reader that fetches by offset. Pass the previous response's `safeTime` as `since` to get only those written meanwhile."},

	OpConfigure: {
		"reference/queue-options", "quota_exceeded",
		"Returns all options as they now are. Options that you omit keep their values, unless `mode` is `replace`.",
	},
	OpBlockedOptions:   {"reference/queue-options", "", "Has a member for each option that configuring this queue would refuse, with the reason. The queue need not exist."},
	OpListQueues:       {"guides/incidents", "", "Returns each queue with its message counts. `noConsumerSeconds` reveals a queue that nothing has ever consumed."},
	OpListQueueOptions: {"reference/queue-options", "", "Returns the current options of up to 1,000 queues, ordered by name."},
	OpGetQueue:         {"reference/queue-options", "not_found", "Returns the queue's current options, and the message counts of its partitions."},
	OpDeleteQueue:      {"guides/retention", "", "Deletes the queue with its messages, dead letters, timers and the groups' positions in it. It also succeeds if the queue does not exist."},
	OpClearQueue:       {"guides/retention", "", "Deletes the contents of all partitions, or of the named one, including the transaction ids kept for deduplication. The queue's options and its groups' subscriptions stay."},
	OpOverview:         {"guides/dashboard", "", "Counts the cluster's queues, partitions and messages. A message is pending until the slowest group that reads its queue has finished it."},
	OpNamespaces:       {"reference/queue-options", "", "Adds up the cluster's queues by their `namespace` label."},
	OpTasks:            {"reference/queue-options", "", "Adds up the cluster's queues by their `task` label."},
	OpListPartitions:   {"guides/concepts", "", "Returns a page of partitions, sorted by queue and name. `total` counts all that match."},
	OpQueueDepth: {
		"guides/workers", "not_found",
		"`pending` counts the group's unfinished messages, including those that are running or wait for a retry. Scale workers on `runnable`.",
	},
	OpPreviewRetention: {"guides/retention", "not_found", "Takes retention options as parameters, and changes nothing. It reads at most 2,000 partitions; if `partial` is true, the counts are lower bounds."},
	OpQueueStorage:     {"guides/retention", "not_found", "Shows which groups keep retention from deleting the queue's messages. Sizes are estimates, and cover the 2,000 largest partitions."},
	OpClusterMetrics:   {"guides/tenant-metrics", "", "Point a Prometheus scraper at this route to chart and alert on your queues and consumer groups."},

	OpListGroups:        {"guides/incidents", "", "Returns one entry for each group and queue, with its lag, its state, and whether it has stopped or is failing."},
	OpLaggingGroups:     {"guides/incidents", "", "Lists the partitions in which a group is behind by at least `minLagSeconds`, the oldest first."},
	OpGetGroup:          {"guides/incidents", "", "Returns the group's position and lag in the partitions of each queue that it reads."},
	OpSetSubscription:   {"guides/consume", "", "Sets the time from which the group reads partitions that it has not read yet. It moves no cursor; a seek does that."},
	OpSeekQueue:         {"guides/consume", "", "Makes the group continue from a time, or from the end with `toEnd`. Its leases on the queue end, and the counts of failures and deliveries restart."},
	OpPreviewSeek:       {"guides/consume", "not_found", "Takes `timestamp` or `toEnd`. It reads at most 2,000 partitions."},
	OpSeekPartition:     {"guides/consume", "", "Works like a seek of the queue, but only in the partition with this name."},
	OpDeleteGroup:       {"guides/consume", "", "Removes the group's cursors from all queues, so that its next pop starts anew. It also succeeds if the group does not exist."},
	OpDeleteGroupQueue:  {"guides/consume", "", "Removes the group's cursors from this queue, and leaves its other queues alone."},
	OpPauseGroup:        {"guides/workers", "not_found conflict", "Until you resume the group, its pops behave as on an empty queue. Workers can still extend and acknowledge the messages that they hold."},
	OpResumeGroup:       {"guides/workers", "not_found", "Ends a pause, and wakes the group's waiting pops. Repeating it changes nothing."},
	OpBlockedPartitions: {"guides/incidents", "", "Names the message that holds up each partition, with its deliveries and its last error."},
	OpRetryJob:          {"guides/failing-jobs", "not_found conflict", "Makes a retrying or delayed job due now. The job keeps its counts of attempts and failures. `retried` is false if it was already due or running."},
	OpRetryAllJobs:      {"guides/failing-jobs", "not_found", "Makes the group's retrying jobs due now, in the queue or in one partition. Repeat the request with `cursor` until `nextCursor` is null."},
	OpCancelJob:         {"guides/failing-jobs", "not_found conflict", "The group never receives the job again, and it does not become a dead letter. A running job loses its lease."},

	OpListJobs:       {"guides/failing-jobs", "", "Lists the jobs of one `state`, by default `waiting`. The first page also counts the jobs of every state."},
	OpListMessages:   {"guides/read-by-offset", "", "Lists stored messages, newest first, without leasing them. Payloads need the scope `consume` or `read:payload`."},
	OpGetMessage:     {"guides/failing-jobs", "not_found", "Finds a message by its `partitionId` and `transactionId`, and returns it with its state. Of several with that id, it returns the oldest. To read another one, or one that is older than the deduplication window, use its offset."},
	OpGetMessageAt:   {"guides/incidents", "not_found", "Returns the message at an offset of the partition with this `partitionId`, such as a match of a search."},
	OpSearchMessages: {"guides/incidents", "", "A message id is found at once. Anything else is a scan, of which one request reads about 8 MiB: repeat it with `cursor` until `nextCursor` is null."},

	OpListDeadLetters: {
		"guides/failing-jobs#list-dead-letters", "",
		"Returns the messages that a consumer group rejected or gave up on, each with its error.",
	},
	OpDeleteMessage: {
		"guides/failing-jobs#purge", "not_found",
		"Deletes the dead letters of the message with this `partitionId` and `transactionId`, for all groups unless you name one. If " +
			"several jobs had that id, `id` selects one dead letter. It cannot delete a message from a queue.",
	},
	OpRetryMessage: {
		"guides/failing-jobs#replay-one", "not_found",
		"Replays the newest dead letter of the message with this `partitionId` and `transactionId`.",
	},
	OpDeadLetterMessage: {
		"guides/incidents", "not_found conflict",
		"Unblocks a partition by making a group's next message a dead letter. Name it by `partitionId` and `transactionId`, and set " +
			"`force` if a consumer holds it.",
	},
	OpPurgeDeadLetters: {
		"guides/failing-jobs#purge", "",
		"Deletes the dead letters that match the filters, for up to 15 seconds. Repeat the request while `more` is true.",
	},
	OpRedrive: {
		"guides/failing-jobs#redrive-many", "quota_exceeded",
		"Starts a bulk replay, which replays the matching dead letters on the server, oldest first. A cluster can run four at once.",
	},
	OpListRedrives: {"guides/failing-jobs#redrive-many", "", "Returns running and ended bulk replays, with their progress."},
	OpRedriveStatus: {
		"guides/failing-jobs#redrive-many", "not_found",
		"Poll this until `state` is no longer `running`. If the bulk replay has failed, `errorMessage` says why.",
	},
	OpCancelRedrive: {
		"guides/failing-jobs#redrive-many", "not_found",
		"Stops a running bulk replay. The messages that it has already replayed stay in their queue.",
	},
	OpReplayDeadLetter: {
		"guides/failing-jobs#replay-one", "not_found",
		"Moves a dead letter to the end of its partition, for the group that gave it up. " +
			"If the body names another `queue` and `partition`, every group there receives it.",
	},

	OpAddTrace:        {"guides/job-tracing#record-trace-events", "", "Attaches a note with any JSON data to a message. Give related events a common trace name, such as an order number, to read them together."},
	OpTraceNames:      {"guides/job-tracing#record-trace-events", "", "Returns a page of the names that trace events were given."},
	OpTracesByName:    {"guides/job-tracing#record-trace-events", "", "Returns the events with this trace name from all queues, newest first."},
	OpTracesOfMessage: {"guides/job-tracing#record-trace-events", "", "Returns the first 1,000 events of the message with this `partitionId` and `transactionId`."},

	OpStatusQueues:         {"guides/dashboard", "", "Returns a page of queues, sorted by name, with their message counts."},
	OpStatusQueue:          {"guides/dashboard", "not_found", "Returns the queue and a page of its partitions. The totals cover all partitions."},
	OpStatusAnalytics:      {"guides/dashboard", "", "Counts the messages pushed in each minute, hour or day."},
	OpQueueLag:             {"guides/incidents", "", "Reports how old messages were when they were delivered, in time buckets, newest first."},
	OpQueueOps:             {"guides/failing-jobs", "", "Reports each queue's pushes, deliveries, completions and failures in time buckets. Buckets without activity are left out."},
	OpParkedReplicas:       {"guides/handle-limits", "", "Reports how many long polls were waiting for messages, in time buckets."},
	OpRetentionHistory:     {"guides/retention", "", "Returns a series over time or, with `groupBy=queue`, one row for each queue."},
	OpWorkload:             {"guides/dashboard", "", "Returns the cluster's busiest queues in a time range."},
	OpDeadLetterSignatures: {"guides/incidents", "", "Groups a queue's newest dead letters by signature, which is the error text with numbers and ids replaced. Pass a signature to a list, bulk replay or deletion to select one kind of failure."},
	OpPartitionLiveness:    {"guides/retention", "", "Counts the partitions that still receive messages, and lists those that were written last."},
	OpBacklogHistory:       {"guides/incidents", "", "Returns the backlog of one queue, or of the cluster. The backlog is the messages that the slowest group has not completed."},

	OpOpenAPI: {"reference/api", "", "Describes these routes in OpenAPI 3.1, for example to generate a client."},
	OpHealth:  {"reference/api", "", "Reports whether the broker that serves the cluster can reach its database."},

	OpRegisterStream:   {"guides/streams", "conflict streams_disabled", "Registering again is harmless, so a program can do it at every start. A changed `config_hash` is refused unless you send `reset: true`, which deletes the query's state."},
	OpListStreams:      {"guides/streams", "", "Returns a page of the registered queries, or the one with this `name`."},
	OpDeleteStream:     {"guides/streams", "", "Removes the query's registration, and its state in every partition."},
	OpStreamState:      {"guides/streams", "state_too_large", "Returns the keys and values that earlier cycles stored. Filter with `keys`, `key_prefix` or `ripe_at_or_before`, and page with `after`."},
	OpStreamPartitions: {"guides/streams", "", "Use this to find idle partitions whose windows must be closed, and then claim them."},
	OpStreamCycle:      {"guides/streams", "streams_disabled", "Commits one partition's new state, output messages and ack together. A failed cycle has status 200 and stores nothing, so check `success`. Output messages also need the scope `produce`."},
	OpStreamClaim:      {"guides/streams", "streams_disabled", "Takes a lease without a message, so that a cycle can close the windows of an idle partition. Each result is `claimed`, `busy`, `backlog` or `missing`."},

	OpEphemeralPush:      {"guides/ephemeral", "queue_full payload_too_large ephemeral_quota_exceeded ephemeral_unavailable ephemeral_disabled", "Stores all the messages in one partition, or none of them. They are kept in a broker's memory, and lost when it stops."},
	OpEphemeralPop:       {"guides/ephemeral", "ephemeral_unavailable ephemeral_disabled", "Leases each message on its own. An empty pop has status 200 and no messages."},
	OpEphemeralAck:       {"guides/ephemeral", "", "Completes messages, or has them delivered again. Each outcome is `acked`, `redelivered`, `unknown` or `stale`."},
	OpEphemeralConfigure: {"guides/ephemeral", "ephemeral_quota_exceeded", "Sets the queue's size limits, time to live and lease. These options survive restarts, and those that you omit return to their defaults."},
	OpEphemeralReset:     {"guides/ephemeral", "", "Empties the queue and keeps its options."},
	OpEphemeralDelete:    {"guides/ephemeral", "", "Removes the queue with its messages, groups and options."},
	OpEphemeralList:      {"guides/ephemeral", "", "Returns the queues that are declared or in use. Their names are separate from those of durable queues."},
	OpEphemeralDepth:     {"guides/ephemeral", "ephemeral_queue_not_found", "Counts the messages that the queue holds, or that one group has not finished."},

	OpKV:           {"guides/kv", kvErrors + " kv_quota_exceeded", "Runs up to 256 reads and writes as one atomic request. An unmet condition returns `applied: false`, and with `required` undoes the whole request. Writes need the scope `produce` and the plan feature `kv`."},
	OpKVGet:        {"guides/kv", kvErrors, "Returns `found`, the value and its version. Values need the scope `produce`, `consume` or `read:payload`."},
	OpKVPut:        {"guides/kv", kvErrors + " kv_quota_exceeded", "Replaces the value and its expiry, so send `ttlSeconds` or `forever`. With `expect`, it writes only if the key has that version; 0 means absent."},
	OpKVDelete:     {"guides/kv", kvErrors, "Returns the removed value. With `expect`, it deletes only if the key has that version."},
	OpLocks:        {"guides/kv", kvErrors + " kv_quota_exceeded", "Acquiring does not wait. Put the lock's `guard` into a transaction, so that a holder whose lock has expired cannot commit. Locking needs the scope `produce` and the plan feature `kv`."},
	OpKVNamespaces: {"guides/kv", "", "Returns a page of the namespaces that have keys."},
	OpKVList:       {"guides/kv", kvErrors, "Returns a page of keys in byte order, optionally only those with a `prefix`."},

	OpTimers:      {"guides/delayed-jobs#timers", "timers_bad_request timers_quota_exceeded timer_horizon_exceeded timers_disabled timers_unavailable", "Applies up to 256 operations together or not at all. A timer pushes one message when it is due, and its `payload` is JSON in base64. Scheduling needs the scope `produce` and the plan feature `timers`."},
	OpListTimers:  {"guides/delayed-jobs#timers", "timers_bad_request", "Lists the timers whose keys start with `prefix`, or counts them with `mode=count`."},
	OpGetTimer:    {"guides/delayed-jobs#timers", "", "Looks up a timer by its key. A timer that has fired or was cancelled is no longer found."},
	OpCancelTimer: {"guides/delayed-jobs#timers", "timers_unavailable", "After the result `cancelled`, the timer never fires. After `absent`, it may have fired already."},
	OpTimerQueues: {"guides/delayed-jobs#timers", "", "Use this to find the queues whose timers you can list. Delayed jobs count as timers."},

	OpPutSchedule:    {"guides/schedules", "quota_exceeded", "The schedule pushes its message at each tick of a cron expression. Declaring it again neither skips nor repeats a tick, and keeps a pause unless you send `paused`."},
	OpListSchedules:  {"guides/schedules", "", "Returns up to 1,000 schedules, ordered by name."},
	OpGetSchedule:    {"guides/schedules", "not_found", "`lastResult` shows whether the latest tick was pushed, is being retried or was skipped."},
	OpPauseSchedule:  {"guides/schedules", "not_found", "The schedule pushes nothing until you resume it."},
	OpResumeSchedule: {"guides/schedules", "not_found", "The schedule continues with its next tick. Ticks that fell into the pause are not made up for."},
	OpRunSchedule:    {"guides/schedules", "not_found", "Pushes a message, even while the schedule is paused. The next ticks stay."},
	OpDeleteSchedule: {"guides/schedules", "", "Messages that the schedule has already pushed stay in their queue."},
}

// parameterDoc describes a query parameter, or returns "".
func parameterDoc(r *Route, name string) string {
	pops := r.Cost == CostDelivery || r.Op == OpAck || r.Op == OpAckBatch || r.Op == OpTransaction
	if text := popParameterDocs[name]; pops && text != "" {
		return text
	}
	return parameterDocs[name]
}

// popParameterDocs also apply to the pop that follows an ack or a transaction.
var popParameterDocs = map[string]string{
	"next":             "Also pop the next batch. The other parameters describe that pop.",
	"queue":            "The queue to read.",
	"partition":        "Read only the partition with this name.",
	"batch":            "The most messages to return in a lease.",
	"partitions":       "The most partitions from which to fill the batch.",
	"leases":           "Return up to this many separate leases, one for each free worker.",
	"prefetch":         "Return up to this many leases beyond those of free workers, after a response has offered that.",
	"autoAck":          "Complete the messages on delivery, so that they arrive at most once.",
	"wait":             "Wait for messages if there are none.",
	"timeout":          "How long to wait, in milliseconds.",
	"leaseSeconds":     "The length of the lease. Without it, the queue's `leaseTime` applies.",
	"consumerGroup":    "The consumer group. Consumers that name none share the default group.",
	"subscriptionMode": "On a group's first pop: `all` reads every retained message, and `new` only those pushed from then on.",
	"subscriptionFrom": "On a group's first pop: the time from which to read.",
	"conflation":       "On a group's first pop: deliver only the newest message of each partition.",
	"autopilot":        "Let the server choose `batch` and `partitions` if you omit them.",
}

var parameterDocs = map[string]string{
	"spool":          "With `false`, the push is refused instead of buffered while the database is down.",
	"spoolUnordered": "With `true`, a push with `spool=false` is still buffered if all its queues are unordered.",
	"queue":          "The name of a queue.",
	"partition":      "The name of a partition.",
	"consumerGroup":  "The name of a consumer group. The default group is `__QUEUE_MODE__`.",
	"group":          "The same as `consumerGroup`.",
	"namespace":      "Only queues with this `namespace` label.",
	"ns":             "The same as `namespace`.",
	"task":           "Only queues with this `task` label.",
	"from":           "The start of the time range.",
	"to":             "The end of the time range.",
	"before":         "Only dead letters that failed before this instant. Unlike `to`, it is not rounded up to a minute.",
	"counts":         "With `false`, the first page does not count the jobs either, which is faster.",
	"limit":          "The most entries that the request returns or acts on.",
	"offset":         "The number of entries to skip.",
	"cursor":         "The `nextCursor` of the previous response.",
	"after":          "Continue after this entry, the last of the previous page.",
	"payloads":       "With `true`, the page includes the payloads, and ends before they exceed 1 MiB.",
	"preview":        "Return only this many bytes of each payload, as `payloadPreview`.",
	"signature":      "Only dead letters with this kind of error.",
	"deleteMetadata": "With `false`, the group keeps its subscription and restarts from there.",
	"q":              "The id or text to search for.",
	"in":             "What to compare with `q`.",
}
