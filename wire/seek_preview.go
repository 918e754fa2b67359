package wire

// SeekPreview is what a group would have to read after a seek.
type SeekPreview struct {
	Backlog    int64 `json:"backlog"`
	Partitions int64 `json:"partitions"`
	Partial    bool  `json:"partial"` // the counts are lower bounds, because the queue has too many partitions
	Future     bool  `json:"future"`  // the time has not come yet, so the seek goes to the end
}

var seekPreviewRoutes = []routeSpec{{
	Route: Route{
		"GET", "/api/v1/consumer-groups/:group/queues/:queue/seek-preview", OpPreviewSeek, ClassRead, CostRequest, AccessReadOnly, true,
		ByQueue, "count the backlog that a seek would leave",
	},
	flow: FlowRead, id: "previewSeek", tag: "groups", responses: returns("SeekPreview"),
	query: []queryParam{{name: "timestamp", kind: "time"}, {name: "toEnd", kind: "boolean"}, {name: "partition", kind: "string"}},
}}
