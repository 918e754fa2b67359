package wire

// RetentionPreview counts the messages that a queue's retention would delete at once.
type RetentionPreview struct {
	Messages   int64 `json:"messages"`
	Unfinished int64 `json:"unfinished"` // those of them that some group has not completed, or all if there is no group
	Partial    bool  `json:"partial"`    // the counts are lower bounds, because too many partitions have old messages
}

var retentionPreviewRoutes = []routeSpec{{
	Route: Route{"GET", "/api/v1/resources/queues/:queue/retention-preview", OpPreviewRetention, ClassRead, CostRequest, AccessReadOnly, true, ByQueue, "count the messages that other retention options would delete"},
	flow:  FlowRead, id: "previewRetention", tag: "queues", responses: returns("RetentionPreview"),
	query: []queryParam{
		{name: "retentionEnabled", kind: "boolean"},
		{name: "retentionSeconds", kind: "integer"},
		{name: "completedRetentionSeconds", kind: "integer"},
		{name: "maxWaitTimeSeconds", kind: "integer"},
		{name: "retentionSinkHold", kind: "string"},
		{name: "retentionSinkHoldMaxSeconds", kind: "integer"},
	},
}}
