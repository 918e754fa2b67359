package wire

// Op names what a route does. The values are API: append new ones.
type Op uint8

const (
	OpNone Op = iota
	OpPush
	OpPop
	OpPopPartition
	OpAck
	OpAckBatch
	OpExtend
	OpConfigure
	OpListQueues
	OpGetQueue
	OpDeleteQueue
	OpHealth
	OpLivez
	OpReadyz
	OpMetrics
	OpTransaction
	OpPopDiscover
	OpFetch
	OpPartitionsChanged
	OpOverview
	OpNamespaces
	OpTasks
	OpListPartitions
	OpQueueDepth
	OpClearQueue
	OpListGroups
	OpLaggingGroups
	OpGetGroup
	OpSetSubscription
	OpSeekQueue
	OpSeekPartition
	OpDeleteGroup
	OpDeleteGroupQueue
	OpListMessages
	OpGetMessage
	OpDeleteMessage
	OpRetryMessage
	OpDeadLetterMessage
	OpListDeadLetters
	OpPurgeDeadLetters
	OpReplayDeadLetter
	OpRedrive
	OpListRedrives
	OpRedriveStatus
	OpCancelRedrive
	OpAddTrace
	OpTraceNames
	OpTracesByName
	OpTracesOfMessage
	OpStatus
	OpStatusQueues
	OpStatusQueue
	OpStatusAnalytics
	OpStatusBuffers
	OpQueueLag
	OpQueueOps
	OpParkedReplicas
	OpRetentionHistory
	OpWorkload
	OpDeadLetterSignatures
	OpPartitionLiveness
	OpSystemMetrics
	OpWorkerMetrics
	OpPostgresStats
	OpRefreshStats
	OpMaintenance
	OpSetMaintenance
	OpPopMaintenance
	OpSetPopMaintenance
	OpSharedState
	OpMetricsJSON
	OpOpenAPI
	OpTenantUsage // internal: retained bytes and counts of tenants, for gateways
	OpTenantNames // internal: queue and partition names of one tenant, for gateways
	OpWipeTenant  // internal: some steps of the removal of a tenant

	OpKVTimersSwitch
	OpSetKVTimersSwitch
	OpStreamsSwitch
	OpSetStreamsSwitch
	OpEphemeralSwitch
	OpSetEphemeralSwitch

	OpTimers
	OpListTimers
	OpGetTimer
	OpCancelTimer

	OpRegisterStream
	OpListStreams
	OpDeleteStream
	OpStreamState
	OpStreamPartitions
	OpStreamCycle
	OpStreamClaim

	OpEphemeralPush
	OpEphemeralPop
	OpEphemeralAck
	OpEphemeralConfigure
	OpEphemeralReset
	OpEphemeralDelete
	OpEphemeralList
	OpEphemeralDepth

	OpKV
	OpKVGet
	OpKVPut
	OpKVDelete
	OpKVNamespaces
	OpKVList
	OpLocks

	OpTenantInventory // internal: the tenants of a cell, for queengate reconcile

	OpPreviewRetention

	OpSearchMessages
	OpGetMessageAt
	OpBlockedPartitions
	OpBacklogHistory
	OpTimerQueues

	OpTransfer // internal: a step of a move, export or import

	OpPauseGroup
	OpResumeGroup
	OpClusterMetrics

	OpPutSchedule
	OpListSchedules
	OpGetSchedule
	OpPauseSchedule
	OpResumeSchedule
	OpDeleteSchedule

	OpQueueStorage

	OpRetryJob
	OpRetryAllJobs
	OpCancelJob
	OpRunSchedule
	OpListJobs

	OpBlockedOptions
	OpReleaseLostPops
	OpListQueueOptions
	OpPreviewSeek
)

// queueRoutes are the routes of durable queues and of the broker itself.
var queueRoutes = []routeSpec{
	{
		Route: Route{"POST", "/api/v1/push", OpPush, ClassProduce, CostMessages, AccessWriteOnly, true, ByQueue, "store messages"},
		flow:  FlowPush, id: "push", tag: "messages", body: "PushRequest", responses: creates("PushResults"),
		query: []queryParam{{name: "spool", kind: "boolean", def: true}, {name: "spoolUnordered", kind: "boolean", def: false}},
	},
	{
		Route: Route{"GET", "/api/v1/pop/queue/:queue", OpPop, ClassConsume, CostDelivery, AccessReadWrite, true, ByQueue, "claim messages of a queue"},
		flow:  FlowOut, id: "pop", tag: "messages", query: popQuery, responses: popResponses,
	},
	{
		Route: Route{"GET", "/api/v1/pop/queue/:queue/partition/:partition", OpPopPartition, ClassConsume, CostDelivery, AccessReadWrite, true, ByQueue, "claim messages of one partition"},
		flow:  FlowOut, id: "popPartition", tag: "messages", query: popQuery, responses: popResponses,
	},
	{
		Route: Route{"POST", "/api/v1/ack", OpAck, ClassConsume, CostSettle, AccessReadWrite, true, BySettled, "report the outcome of one message"},
		flow:  FlowOut, id: "ack", tag: "messages", query: nextQuery, body: "AckRequest", responses: returns("AckResultsOrNext"),
	},
	{
		Route: Route{"POST", "/api/v1/ack/batch", OpAckBatch, ClassConsume, CostSettle, AccessReadWrite, true, BySettled, "report the outcome of many messages"},
		flow:  FlowOut, id: "ackBatch", tag: "messages", query: nextQuery, body: "AckBatchRequest", responses: returns("AckResultsOrNext"),
	},
	{
		Route: Route{"POST", "/api/v1/lease/:lease/extend", OpExtend, ClassConsume, CostSettle, AccessReadWrite, true, ByLease, "extend a lease"},
		flow:  FlowOut, id: "extendLease", tag: "messages", body: "ExtendRequest", optional: true, responses: returns("ExtendResult"),
	},
	{
		Route: Route{"POST", "/api/v1/configure", OpConfigure, ClassQueueAdmin, CostConfigure, AccessReadWrite, true, ByQueue, "create a queue or set its options"},
		flow:  FlowWrite, id: "configure", tag: "queues", body: "ConfigureRequest", responses: returns("ConfigureAnswer"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/queues/:queue/blocked-options", OpBlockedOptions, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "which options cannot be switched on, and why"},
		flow:  FlowRead, id: "blockedOptions", tag: "queues", responses: returns("BlockedOptions"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/queues", OpListQueues, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "list the queues"},
		flow:  FlowRead, id: "listQueues", tag: "queues", query: listed, responses: returns("QueueList"),
	},
	{
		Route: Route{
			"GET", "/api/v1/resources/queue-options", OpListQueueOptions, ClassRead, CostRequest, AccessReadOnly, true, ByTenant,
			"list the options of the queues",
		},
		flow: FlowRead, id: "listQueueOptions", tag: "queues", query: pageByName, responses: returns("QueueOptionsPage"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/queues/:queue", OpGetQueue, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "one queue with its options and partitions"},
		flow:  FlowRead, id: "getQueue", tag: "queues", query: optionalPage, responses: returns("QueueDetail"),
	},
	{
		Route: Route{"DELETE", "/api/v1/resources/queues/:queue", OpDeleteQueue, ClassQueueAdmin, CostRequest, AccessAdmin, true, ByQueue, "delete a queue and all it holds"},
		flow:  FlowRemove, id: "deleteQueue", tag: "queues", responses: returns("QueueDeleted"),
	},
	{
		Route: Route{"POST", "/api/v1/transaction", OpTransaction, ClassProduce, CostMixed, AccessReadWrite, true, BySettled, "push and acknowledge, all or nothing"},
		flow:  FlowMixed, id: "transaction", tag: "messages", query: nextQuery, body: "TransactionRequest", responses: returns("TransactionResult"),
	},
	{
		Route: Route{"GET", "/api/v1/pop", OpPopDiscover, ClassConsume, CostDelivery, AccessReadWrite, true, ByScope, "claim messages of any queue of a namespace or task"},
		flow:  FlowOut, id: "popDiscover", tag: "messages", responses: popResponses,
		query: append([]queryParam{{name: "namespace", kind: "string"}, {name: "task", kind: "string"}}, popQuery...),
	},
	{
		Route: Route{"POST", "/api/v1/fetch", OpFetch, ClassConsume, CostRequest, AccessReadOnly, true, ByQueue, "read messages by offset, without a cursor"},
		flow:  FlowOut, id: "fetch", tag: "messages", body: "FetchRequest", responses: returns("FetchAnswer"),
	},
	{
		Route: Route{"POST", "/api/v1/partitions/changed", OpPartitionsChanged, ClassConsume, CostRequest, AccessReadOnly, true, ByQueue, "partitions written since a time"},
		flow:  FlowOut, id: "partitionsChanged", tag: "messages", body: "ChangedRequest", responses: returns("ChangedAnswer"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/overview", OpOverview, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "totals of the tenant"},
		flow:  FlowRead, id: "overview", tag: "queues", responses: returns("Overview"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/namespaces", OpNamespaces, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "namespaces with totals"},
		flow:  FlowRead, id: "listNamespaces", tag: "queues", responses: returns("NamespaceList"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/tasks", OpTasks, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "tasks with totals"},
		flow:  FlowRead, id: "listTasks", tag: "queues", responses: returns("TaskList"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/partitions", OpListPartitions, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "partitions with totals"},
		flow:  FlowRead, id: "listPartitions", tag: "queues", query: append([]queryParam{{name: "queue", kind: "string"}, {name: "partition", kind: "string"}}, listed...), responses: returns("PartitionList"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/queues/:queue/depth", OpQueueDepth, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "a group's backlog in a queue"},
		flow:  FlowRead, id: "queueDepth", tag: "queues", query: append([]queryParam{{name: "group", kind: "string"}, {name: "consumerGroup", kind: "string"}}, optionalPage...), responses: returns("Depth"),
	},
	{
		Route: Route{"DELETE", "/api/v1/queues/:queue/clear", OpClearQueue, ClassQueueAdmin, CostRequest, AccessAdmin, true, ByQueue, "delete the messages of a queue and keep the queue"},
		flow:  FlowRemove, id: "clearQueue", tag: "queues", query: []queryParam{{name: "partition", kind: "string"}}, responses: returns("QueueCleared"),
	},
	{
		Route: Route{"GET", "/api/v1/consumer-groups", OpListGroups, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "list the consumer groups"},
		flow:  FlowRead, id: "listGroups", tag: "groups", responses: returns("GroupList"),
	},
	{
		Route: Route{"GET", "/api/v1/consumer-groups/lagging", OpLaggingGroups, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "groups behind by more than a time"},
		flow:  FlowRead, id: "laggingGroups", tag: "groups", query: append([]queryParam{{name: "minLagSeconds", kind: "integer", def: 3600}}, optionalPage...), responses: returns("LaggingList"),
	},
	{
		Route: Route{"GET", "/api/v1/consumer-groups/:group", OpGetGroup, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "one consumer group"},
		flow:  FlowRead, id: "getGroup", tag: "groups", query: append([]queryParam{{name: "queue", kind: "string"}}, optionalPage...), responses: returns("GroupDetail"),
	},
	{
		Route: Route{"POST", "/api/v1/consumer-groups/:group/subscription", OpSetSubscription, ClassQueueAdmin, CostRequest, AccessReadWrite, true, ByTenant, "change where a group starts"},
		flow:  FlowOut, id: "setSubscription", tag: "groups", body: "SubscriptionRequest", responses: returns("SubscriptionAnswer"),
	},
	{
		Route: Route{"POST", "/api/v1/consumer-groups/:group/queues/:queue/seek", OpSeekQueue, ClassQueueAdmin, CostRequest, AccessReadWrite, true, ByQueue, "move the cursors of a group on a queue"},
		flow:  FlowOut, id: "seekQueue", tag: "groups", body: "SeekRequest", responses: returns("SeekAnswer"),
	},
	{
		Route: Route{"POST", "/api/v1/consumer-groups/:group/queues/:queue/partitions/:partition/seek", OpSeekPartition, ClassQueueAdmin, CostRequest, AccessReadWrite, true, ByQueue, "move the cursor of a group on a partition"},
		flow:  FlowOut, id: "seekPartition", tag: "groups", body: "SeekRequest", optional: true, responses: returns("SeekAnswer"),
	},
	{
		Route: Route{"DELETE", "/api/v1/consumer-groups/:group", OpDeleteGroup, ClassQueueAdmin, CostRequest, AccessAdmin, true, ByTenant, "delete a consumer group"},
		flow:  FlowRemove, id: "deleteGroup", tag: "groups", query: []queryParam{{name: "deleteMetadata", kind: "boolean", def: true}}, responses: returns("GroupDeleted"),
	},
	{
		Route: Route{"DELETE", "/api/v1/consumer-groups/:group/queues/:queue", OpDeleteGroupQueue, ClassQueueAdmin, CostRequest, AccessAdmin, true, ByQueue, "delete a consumer group from one queue"},
		flow:  FlowRemove, id: "deleteGroupQueue", tag: "groups", query: []queryParam{{name: "deleteMetadata", kind: "boolean", def: true}}, responses: returns("GroupDeleted"),
	},
	{
		Route: Route{"GET", "/api/v1/messages", OpListMessages, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "browse messages"},
		flow:  FlowRead, id: "listMessages", tag: "browse", responses: returns("MessageList"), query: paged(200,
			queryParam{name: "queue", kind: "string"}, queryParam{name: "partition", kind: "string"}, queryParam{name: "namespace", kind: "string"}, queryParam{name: "ns", kind: "string"},
			queryParam{name: "task", kind: "string"}, queryParam{name: "status", kind: "pending|processing|completed|dead_letter|retrying"},
			queryParam{name: "state", kind: "waiting|running|retrying|completed|cancelled|dead|replayed"},
			queryParam{name: "from", kind: "time"}, queryParam{name: "to", kind: "time"}, queryParam{name: "cursor", kind: "string"}, previewParam),
	},
	{
		Route: Route{"GET", "/api/v1/messages/:partition/:transaction", OpGetMessage, ClassRead, CostRequest, AccessReadOnly, true, ByPartition, "one message"},
		flow:  FlowRead, id: "getMessage", tag: "browse", responses: returns("StoredMessage"),
	},
	{
		Route: Route{"DELETE", "/api/v1/messages/:partition/:transaction", OpDeleteMessage, ClassQueueAdmin, CostRequest, AccessReadWrite, true, ByPartition, "delete a dead letter"},
		flow:  FlowRemove, id: "deleteMessage", tag: "dead letters", query: []queryParam{{name: "consumerGroup", kind: "string"}, {name: "id", kind: "string"}}, responses: returns("MessageDeleted"),
	},
	{
		Route: Route{"POST", "/api/v1/messages/:partition/:transaction/retry", OpRetryMessage, ClassQueueAdmin, CostReplay, AccessReadWrite, true, ByPartition, "replay a dead letter"},
		flow:  FlowPush, id: "retryMessage", tag: "dead letters", body: "ReplayRequest", optional: true, responses: returns("ReplayAnswer"),
	},
	{
		Route: Route{"POST", "/api/v1/messages/:partition/:transaction/dlq", OpDeadLetterMessage, ClassQueueAdmin, CostRequest, AccessReadWrite, true, ByPartition, "dead-letter a message"},
		flow:  FlowOut, id: "deadLetterMessage", tag: "dead letters", body: "DeadLetterRequest", optional: true, responses: returns("Object"),
	},
	{
		Route: Route{"GET", "/api/v1/dlq", OpListDeadLetters, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "list dead letters"},
		flow:  FlowRead, id: "listDeadLetters", tag: "dead letters", responses: returns("DeadLetterList"),
		query: paged(100, queryParam{name: "queue", kind: "string"}, queryParam{name: "consumerGroup", kind: "string"}, queryParam{name: "partition", kind: "string"},
			queryParam{name: "signature", kind: "string"}, queryParam{name: "id", kind: "string"},
			queryParam{name: "from", kind: "time"}, queryParam{name: "to", kind: "time"}, queryParam{name: "cursor", kind: "string"}, previewParam),
	},
	{
		Route: Route{"DELETE", "/api/v1/dlq", OpPurgeDeadLetters, ClassQueueAdmin, CostRequest, AccessAdmin, true, ByTenant, "delete dead letters of a queue"},
		flow:  FlowRemove, id: "purgeDeadLetters", tag: "dead letters", responses: returns("DeadLettersPurged"),
		query: append([]queryParam{
			{name: "queue", kind: "string", required: true},
			{name: "consumerGroup", kind: "string"},
			{name: "partition", kind: "string"},
			{name: "signature", kind: "string"},
			{name: "before", kind: "time"},
			{name: "limit", kind: "integer", most: MaxRedriveLimit},
		}, fromTo...),
	},
	{
		Route: Route{"POST", "/api/v1/dlq/redrive", OpRedrive, ClassQueueAdmin, CostReplay, AccessReadWrite, true, ByTenant, "replay many dead letters"},
		flow:  FlowMixed, id: "redrive", tag: "dead letters", body: "RedriveRequest", responses: []response{{202, "started", "Redrive"}, {200, "result of a dry run", "Redrive"}},
	},
	{
		Route: Route{"GET", "/api/v1/dlq/redrive", OpListRedrives, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "list bulk replays"},
		flow:  FlowRead, id: "listRedrives", tag: "dead letters", responses: returns("RedriveList"),
		query: []queryParam{{name: "queue", kind: "string"}, {name: "state", kind: "running|done|cancelled|failed"}, {name: "limit", kind: "integer", def: 100, clamp: 1000}},
	},
	{
		Route: Route{"GET", "/api/v1/dlq/redrive/:id", OpRedriveStatus, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "progress of a bulk replay"},
		flow:  FlowRead, id: "redriveStatus", tag: "dead letters", responses: returns("Redrive"),
	},
	{
		Route: Route{"DELETE", "/api/v1/dlq/redrive/:id", OpCancelRedrive, ClassQueueAdmin, CostRequest, AccessReadWrite, true, ByTenant, "cancel a bulk replay"},
		flow:  FlowRemove, id: "cancelRedrive", tag: "dead letters", responses: returns("Redrive"),
	},
	{
		Route: Route{"POST", "/api/v1/dlq/:id/replay", OpReplayDeadLetter, ClassQueueAdmin, CostReplay, AccessReadWrite, true, ByTenant, "replay one dead letter"},
		flow:  FlowPush, id: "replayDeadLetter", tag: "dead letters", body: "ReplayRequest", optional: true, responses: returns("ReplayAnswer"),
	},
	{
		Route: Route{"POST", "/api/v1/traces", OpAddTrace, ClassConsume, CostRequest, AccessReadWrite, true, ByTenant, "add a trace event to a message"},
		flow:  FlowWrite, feature: FeatureTraces, id: "addTrace", tag: "traces", body: "TraceRequest", responses: creates("TraceAdded"),
	},
	{
		Route: Route{"GET", "/api/v1/traces/names", OpTraceNames, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "names of traces"},
		flow:  FlowRead, feature: FeatureTraces, id: "listTraceNames", tag: "traces", query: paged(50), responses: returns("TraceNameList"),
	},
	{
		Route: Route{"GET", "/api/v1/traces/by-name/:name", OpTracesByName, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "events of a trace"},
		flow:  FlowRead, feature: FeatureTraces, id: "tracesByName", tag: "traces", query: paged(100), responses: returns("NamedTraceList"),
	},
	{
		Route: Route{"GET", "/api/v1/traces/:partition/:transaction", OpTracesOfMessage, ClassRead, CostRequest, AccessReadOnly, true, ByPartition, "trace events of a message"},
		flow:  FlowRead, feature: FeatureTraces, id: "tracesOfMessage", tag: "traces", responses: returns("TraceList"),
	},
	{
		Route: Route{"GET", "/status", OpStatus, ClassBlocked, CostRequest, AccessReadOnly, false, ByTenant, "broker status"},
		id:    "status", tag: "status", query: fromTo, responses: returns("Status"),
	},
	{
		Route: Route{"GET", "/api/v1/status", OpStatus, ClassBlocked, CostRequest, AccessReadOnly, false, ByTenant, "broker status"},
		id:    "status", tag: "status", query: fromTo, responses: returns("Status"),
	},
	{
		Route: Route{"GET", "/api/v1/status/queues", OpStatusQueues, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "queues with their state"},
		flow:  FlowRead, id: "statusQueues", tag: "status", responses: returns("StatusQueueList"),
		query: paged(100, queryParam{name: "namespace", kind: "string"}, queryParam{name: "task", kind: "string"}),
	},
	{
		Route: Route{"GET", "/api/v1/status/queues/:queue", OpStatusQueue, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "one queue with its state"},
		flow:  FlowRead, id: "statusQueue", tag: "status", query: optionalPage, responses: returns("StatusQueue"),
	},
	{
		Route: Route{"GET", "/api/v1/status/analytics", OpStatusAnalytics, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "throughput over time"},
		flow:  FlowRead, id: "statusAnalytics", tag: "status", responses: returns("StatusAnalytics"),
		query: append([]queryParam{{name: "interval", kind: "hour|minute|day", def: "hour"}}, fromTo...),
	},
	{
		Route: Route{"GET", "/api/v1/status/buffers", OpStatusBuffers, ClassBlocked, CostRequest, AccessReadOnly, false, ByTenant, "the outage spool"},
		id:    "statusBuffers", tag: "status", responses: returns("Buffers"),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/queue-lag", OpQueueLag, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "queue lag"},
		flow:  FlowRead, id: "queueLag", tag: "analytics", query: ofTime, responses: returns("QueueLag"),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/queue-ops", OpQueueOps, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "operations per queue over time"},
		flow:  FlowRead, id: "queueOps", tag: "analytics", query: ofTime, responses: returns("QueueOps"),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/queue-parked-replicas", OpParkedReplicas, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "parked polls per queue and broker"},
		flow:  FlowRead, id: "queueParkedReplicas", tag: "analytics", query: ofTime, responses: returns("ParkedReplicas"),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/retention", OpRetentionHistory, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "messages removed by retention"},
		flow:  FlowRead, id: "retentionHistory", tag: "analytics", query: append([]queryParam{{name: "groupBy", kind: "queue|"}}, ofTime...), responses: returns("RetentionHistory"),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/workload", OpWorkload, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "traffic per queue"},
		flow:  FlowRead, id: "workload", tag: "analytics", responses: returns("Workload"),
		query: append([]queryParam{{name: "limit", kind: "integer", def: 200, clamp: 1000}}, fromTo...),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/dlq-signatures", OpDeadLetterSignatures, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "dead letters grouped by error"},
		flow:  FlowRead, id: "deadLetterSignatures", tag: "analytics", responses: returns("DeadLetterSignatures"),
		query: []queryParam{{name: "queue", kind: "string", required: true}, {name: "limit", kind: "integer", def: 200, clamp: 1000}},
	},
	{
		Route: Route{"GET", "/api/v1/analytics/partition-liveness", OpPartitionLiveness, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "partition activity"},
		flow:  FlowRead, id: "partitionLiveness", tag: "analytics", responses: returns("PartitionLiveness"),
		query: []queryParam{{name: "queue", kind: "string"}, {name: "limit", kind: "integer", def: 20, clamp: 200}},
	},
	{
		Route: Route{"GET", "/api/v1/analytics/system-metrics", OpSystemMetrics, ClassBlocked, CostRequest, AccessReadOnly, false, ByTenant, "system metrics"},
		id:    "systemMetrics", tag: "system", query: fromTo, responses: returns("SystemMetrics"),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/worker-metrics", OpWorkerMetrics, ClassBlocked, CostRequest, AccessReadOnly, false, ByTenant, "worker metrics"},
		id:    "workerMetrics", tag: "system", query: fromTo, responses: returns("WorkerMetrics"),
	},
	{
		Route: Route{"GET", "/api/v1/analytics/postgres-stats", OpPostgresStats, ClassBlocked, CostRequest, AccessReadOnly, false, ByTenant, "postgres stats"},
		id:    "postgresStats", tag: "system", responses: returns("PostgresStats"),
	},
	{
		Route: Route{"POST", "/api/v1/stats/refresh", OpRefreshStats, ClassBlocked, CostRequest, AccessAdmin, false, ByTenant, "no effect"},
		id:    "refreshStats", tag: "system", responses: returns("StatsRefreshed"),
	},
	{
		Route: Route{"GET", "/api/v1/system/maintenance", OpMaintenance, ClassBlocked, CostRequest, AccessAdmin, false, ByTenant, "is push maintenance on"},
		id:    "getMaintenance", tag: "system", responses: returns("Maintenance"),
	},
	{
		Route: Route{"POST", "/api/v1/system/maintenance", OpSetMaintenance, ClassBlocked, CostRequest, AccessAdmin, false, ByTenant, "switch push maintenance"},
		id:    "setMaintenance", tag: "system", body: "Switch", responses: returns("Maintenance"),
	},
	{
		Route: Route{"GET", "/api/v1/system/maintenance/pop", OpPopMaintenance, ClassBlocked, CostRequest, AccessAdmin, false, ByTenant, "is pop maintenance on"},
		id:    "getPopMaintenance", tag: "system", responses: returns("PopMaintenance"),
	},
	{
		Route: Route{"POST", "/api/v1/system/maintenance/pop", OpSetPopMaintenance, ClassBlocked, CostRequest, AccessAdmin, false, ByTenant, "switch pop maintenance"},
		id:    "setPopMaintenance", tag: "system", body: "Switch", responses: returns("PopMaintenance"),
	},
	{
		Route: Route{"GET", "/api/v1/system/shared-state", OpSharedState, ClassBlocked, CostRequest, AccessAdmin, false, ByTenant, "mesh and cache state"},
		id:    "sharedState", tag: "system", responses: returns("SharedState"),
	},
	{
		Route: Route{"GET", "/metrics", OpMetricsJSON, ClassBlocked, CostRequest, AccessPublic, false, ByTenant, "metrics of the process as JSON"},
		id:    "metricsJSON", tag: "system", responses: returns("ProcessMetrics"),
	},
	{
		Route: Route{"GET", "/openapi.json", OpOpenAPI, ClassRead, CostRequest, AccessPublic, false, ByTenant, "the OpenAPI document"},
		flow:  FlowRead, id: "openAPI", tag: "system", responses: returns("Object"),
	},
	{
		Route: Route{"GET", "/health", OpHealth, ClassRead, CostRequest, AccessPublic, false, ByTenant, "readiness with a database round trip"},
		flow:  FlowRead, id: "health", tag: "system", responses: healthResponses("Health"),
	},
	{
		Route: Route{"GET", "/livez", OpLivez, ClassBlocked, CostRequest, AccessPublic, false, ByTenant, "the process is alive and takes pushes"},
		id:    "livez", tag: "system", responses: returns("Live"),
	},
	{
		Route: Route{"GET", "/readyz", OpReadyz, ClassBlocked, CostRequest, AccessPublic, false, ByTenant, "the database answers"},
		id:    "readyz", tag: "system", responses: healthResponses("Ready"),
	},
	{
		Route: Route{"GET", "/metrics/prometheus", OpMetrics, ClassBlocked, CostRequest, AccessPublic, false, ByTenant, "metrics of the process"},
		id:    "metrics", tag: "system", responses: returns("Text"),
	},
	{
		Route: Route{"GET", "/internal/v1/tenants", OpTenantInventory, ClassBlocked, CostRequest, AccessInternal, false, ByTenant, "tenants that have data in the cell or were deleted from it"},
		id:    "tenantInventory", tag: "gateways", responses: returns("TenantInventory"), query: []queryParam{{name: "after", kind: "string"}},
	},
	{
		Route: Route{"POST", "/internal/v1/tenants/usage", OpTenantUsage, ClassBlocked, CostRequest, AccessInternal, false, ByTenant, "usage of tenants, for gateways"},
		id:    "tenantUsage", tag: "gateways", body: "UsageRequest", responses: returns("UsageAnswer"),
	},
	{
		Route: Route{"GET", "/internal/v1/tenants/:tenant/names", OpTenantNames, ClassBlocked, CostRequest, AccessInternal, false, ByTenant, "queue and partition names of a tenant, for gateways"},
		id:    "tenantNames", tag: "gateways", responses: returns("NamesPage"), query: []queryParam{
			{name: "limit", kind: "integer", def: 1000, most: 10_000},
			{name: "after_queue", kind: "string"},
			{name: "after_partition", kind: "string"},
			{name: "idle_over", kind: "integer"},
		},
	},
	{
		Route: Route{"POST", "/internal/v1/tenants/:tenant/wipe", OpWipeTenant, ClassBlocked, CostRequest, AccessInternal, false, ByTenant, "delete the next part of a tenant's data"},
		id:    "wipeTenant", tag: "gateways", responses: returns("WipeAnswer"),
	},
	{
		Route: Route{"POST", "/internal/v1/transfer", OpTransfer, ClassBlocked, CostRequest, AccessInternal, false, ByTenant, "take a step of a tenant's move, export or import"},
		id:    "transfer", tag: "gateways", body: "TransferStep", responses: returns("TransferStep"),
	},
}
