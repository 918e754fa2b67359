package stats

import (
	"time"

	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/broker/store"
	"github.com/queengate/queengate/wire"
)

// engine is the storage engine's name, as in /health.
const engine = "postgres"

// statusQueueRow is a queue in a list. The counters appear twice because client versions read different fields.
type statusQueueRow struct {
	ID         uuid.UUID      `json:"id"`
	Name       string         `json:"name"`
	Namespace  string         `json:"namespace"`
	Task       string         `json:"task"`
	CreatedAt  httpapi.Millis `json:"createdAt"`
	Partitions int64          `json:"partitions"`
	Messages   statusCounts   `json:"messages"`
	Pending    int64          `json:"pending"`
	Processing int64          `json:"processing"`
	Completed  int64          `json:"completed"`
	DLQ        int64          `json:"dlq"`
	Retained   int64          `json:"retainedBytes"`
}

type statusCounts struct {
	Total      int64 `json:"total"`
	Pending    int64 `json:"pending"`
	Processing int64 `json:"processing"`
	Completed  int64 `json:"completed"`
	DeadLetter int64 `json:"deadLetter"`
}

func countsOf(c store.Counts) statusCounts {
	return statusCounts{c.Total, c.Pending, c.Processing, c.Completed(), c.DeadLetter}
}

func (c *statusCounts) add(o statusCounts) {
	c.Total += o.Total
	c.Pending += o.Pending
	c.Processing += o.Processing
	c.Completed += o.Completed
	c.DeadLetter += o.DeadLetter
}

// summaries returns the queues that match f, with dead-letter counts.
func (api *API) summaries(x *httpapi.Exchange, f store.ResourceFilter) ([]store.Summary, error) {
	ctx, cancel := x.DBContext()
	defer cancel()
	queues, err := api.DB.Queues(ctx, x.Caller.Tenant, f)
	if err != nil {
		return nil, err
	}
	dead, err := api.DB.DeadLetterCounts(ctx, x.Caller.Tenant)
	if err != nil {
		return nil, err
	}
	for i := range queues {
		queues[i].DeadLetter = dead[queues[i].Name]
	}
	return queues, nil
}

// statusQueues returns a page of the tenant's queues, by name.
func (api *API) statusQueues(x *httpapi.Exchange) error {
	args := x.Args("limit", "offset", "namespace", "task")
	page, filter := args.Page(100, 10_000), store.ResourceFilter{Namespace: args.Name("namespace"), Task: args.Name("task")}
	if err := args.Err(); err != nil {
		return err
	}
	queues, err := api.summaries(x, filter)
	if err != nil {
		return err
	}
	if len(queues) > 0 {
		x.QueueSet = queues[0].QueueSet
	}
	rows := []statusQueueRow{}
	for _, q := range httpapi.Paginate(queues, page) {
		c := countsOf(q.Counts)
		rows = append(rows, statusQueueRow{
			q.UID, q.Name, q.Options.Namespace, q.Options.Task, httpapi.Millis(q.Created), q.Partitions, c,
			c.Pending, c.Processing, c.Completed, c.DeadLetter, q.RetainedBytes,
		})
	}
	type paging struct {
		httpapi.Pagination
		Total int `json:"total"`
	}
	return x.JSON(struct {
		Queues     []statusQueueRow `json:"queues"`
		Pagination paging           `json:"pagination"`
	}{rows, paging{httpapi.Pagination(page), len(queues)}})
}

// statusPartition is a partition of one queue. stats repeats messages under the name that another reader knows.
type statusPartition struct {
	ID        uuid.UUID      `json:"id"`
	Name      string         `json:"name"`
	CreatedAt httpapi.Millis `json:"createdAt"`
	Messages  statusCounts   `json:"messages"`
	Stats     statusCounts   `json:"stats"`
	Cursor    struct {
		Consumed int64 `json:"totalConsumed"`
		Batches  int64 `json:"batchesConsumed"` // not kept: always 0
	} `json:"cursor"`
	LastActivity  httpapi.Millis `json:"lastActivity"`
	OldestMessage httpapi.Millis `json:"oldestMessage"`
	NewestMessage httpapi.Millis `json:"newestMessage"`
	Pending       int64          `json:"pending"`
	Processing    int64          `json:"processing"`
	Completed     int64          `json:"completed"`
	DLQ           int64          `json:"dlq"`
	Total         int64          `json:"total"`
}

func statusPartitionOf(p *store.PartitionDetail, a store.PartitionActivity) statusPartition {
	c := countsOf(p.Counts)
	s := statusPartition{
		ID: p.UID, Name: p.Name, CreatedAt: httpapi.Millis(p.Created), Messages: c, Stats: c,
		OldestMessage: httpapi.Millis(p.Oldest), NewestMessage: httpapi.Millis(p.Newest),
		Pending: c.Pending, Processing: c.Processing, Completed: c.Completed, DLQ: c.DeadLetter, Total: c.Total,
	}
	s.Cursor.Consumed, s.LastActivity = a.Consumed, httpapi.Millis(a.LastWrite)
	return s
}

// statusQueue returns one queue and a page of its partitions, or 404. The totals cover all partitions.
func (api *API) statusQueue(x *httpapi.Exchange) error {
	type config struct {
		LeaseTime       int  `json:"leaseTime"`
		RetryLimit      int  `json:"retryLimit"`
		RetryDelay      int  `json:"retryDelay"`
		TTL             int  `json:"ttl"`
		MaxQueueSize    int  `json:"maxQueueSize"`
		DeadLetterQueue bool `json:"deadLetterQueue"`
	}
	var answer struct {
		Queue struct {
			ID        uuid.UUID      `json:"id"`
			Name      string         `json:"name"`
			Namespace string         `json:"namespace"`
			Task      string         `json:"task"`
			Priority  int            `json:"priority"`
			CreatedAt httpapi.Millis `json:"createdAt"`
			Config    config         `json:"config"`
		} `json:"queue"`
		Partitions httpapi.ListField `json:"partitions"`
		Totals     struct {
			Messages   statusCounts `json:"messages"`
			Partitions int          `json:"partitions"`
			Consumed   int64        `json:"totalConsumed"`
			Retained   int64        `json:"retainedBytes"`
		} `json:"totals"`
	}
	a := &answer
	list := httpapi.NewList(api.Queues.Log)
	defer list.Close()
	ctx, cancel := x.DBContext()
	defer cancel()
	q, err := api.Queues.EachPartitionInPath(ctx, x, func(p *store.PartitionDetail, activity store.PartitionActivity, listed bool) {
		if listed {
			list.Add(statusPartitionOf(p, activity))
		}
		a.Totals.Partitions++
		a.Totals.Messages.add(countsOf(p.Counts))
		a.Totals.Consumed += activity.Consumed
		a.Totals.Retained += p.RetainedBytes
	})
	if err != nil {
		return err
	}
	o := &q.Options
	a.Queue.ID, a.Queue.Name, a.Queue.Namespace, a.Queue.Task = q.UID, q.Name, o.Namespace, o.Task
	a.Queue.Priority, a.Queue.CreatedAt = o.Priority, httpapi.Millis(q.Created)
	a.Queue.Config = config{o.LeaseTime, o.RetryLimit, o.RetryDelay, o.TTL, o.MaxSize, o.DeadLetterQueue}
	return x.JSONWithList(answer, list)
}

// status serves /status, a liveness check, and /api/v1/status, a report on the tenant and the brokers.
func (api *API) status(x *httpapi.Exchange) error {
	if x.Route.Pattern == "/status" {
		return x.JSON(struct {
			Status string `json:"status"`
			Engine string `json:"engine"`
		}{"ok", engine})
	}
	args := x.Args("from", "to")
	now := time.Now()
	span, err := parseTimeRange(args, now, defaultSpan)
	if err != nil {
		return err
	}
	p, err := api.report(x, span, now)
	if err != nil {
		return err
	}
	return x.JSON(p)
}

// statusReport is the response of /api/v1/status.
type statusReport struct {
	TimeRange     timeRange       `json:"timeRange"`
	BucketMinutes int             `json:"bucketMinutes"`
	PointCount    int             `json:"pointCount"`
	Throughput    []throughputRow `json:"throughput"`
	Queues        []reportQueue   `json:"queues"`
	Messages      reportMessages  `json:"messages"`
	Leases        struct {
		Active     int64 `json:"active"`
		Partitions int64 `json:"partitionsWithLeases"`
		Batch      int64 `json:"totalBatchSize"`
		Acked      int64 `json:"totalAcked"`
	} `json:"leases"`
	DeadLetters reportDeadLetters `json:"deadLetterQueue"`
	Workers     []workerRow       `json:"workers"`
	Errors      struct {
		DB          int64 `json:"dbErrors"`
		AckFailed   int64 `json:"ackFailed"`
		DeadLetters int64 `json:"dlqMessages"`
	} `json:"errors"`
	StatsAge int `json:"statsAge"` // seconds: the numbers are computed when they are asked for
}

type reportQueue struct {
	ID         uuid.UUID `json:"id"`
	Name       string    `json:"name"`
	Namespace  string    `json:"namespace"`
	Task       string    `json:"task"`
	Partitions int64     `json:"partitions"`
	Consumed   int64     `json:"totalConsumed"`
}

type reportMessages struct {
	statusCounts
	Failed   int64 `json:"failed"`
	Requests struct {
		Push int64 `json:"push"`
		Pop  int64 `json:"pop"`
		Ack  int64 `json:"ack"`
	} `json:"requests"`
	Efficiency struct {
		Push float64 `json:"push"` // messages per request
		Pop  float64 `json:"pop"`
		Ack  float64 `json:"ack"`
	} `json:"batchEfficiency"`
}

type reportDeadLetters struct {
	Total      int64        `json:"totalMessages"`
	Partitions int64        `json:"affectedPartitions"`
	TopErrors  []errorCount `json:"topErrors"`
}

type errorCount struct {
	Error string `json:"error"`
	Count int64  `json:"count"`
}

func (api *API) report(x *httpapi.Exchange, span store.Span, now time.Time) (*statusReport, error) {
	tenant := x.Caller.Tenant
	queues, err := api.summaries(x, store.ResourceFilter{})
	if err != nil {
		return nil, err
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	points, err := api.DB.TenantHistory(ctx, tenant, span)
	if err != nil {
		return nil, err
	}
	process, err := api.DB.ProcessHistory(ctx, span)
	if err != nil {
		return nil, err
	}
	brokers, err := api.DB.Brokers(ctx, span.From)
	if err != nil {
		return nil, err
	}
	leases, consumed, err := api.DB.Leases(ctx, tenant)
	if err != nil {
		return nil, err
	}
	dead, err := api.DB.DeadLetters(ctx, tenant)
	if err != nil {
		return nil, err
	}
	p := &statusReport{
		TimeRange: rangeOf(span), BucketMinutes: minutesOf(span.Width), Throughput: throughput(span, points, process, now),
		Queues: []reportQueue{}, Workers: workers(brokers, process),
	}
	p.PointCount = len(p.Throughput)
	for i := range queues {
		q := &queues[i]
		p.Queues = append(p.Queues, reportQueue{q.UID, q.Name, q.Options.Namespace, q.Options.Task, q.Partitions, consumed[q.Name]})
		p.Messages.add(countsOf(q.Counts))
	}
	var sum store.Activity
	for i := range points {
		sum.Add(&points[i].Activity)
	}
	m := &p.Messages
	m.Failed, m.Requests.Push, m.Requests.Pop, m.Requests.Ack = sum.AckFailed, sum.PushRequests, sum.PopRequests+sum.PopEmpty, sum.AckRequests
	m.Efficiency.Push, m.Efficiency.Pop = per(sum.PushMessages, sum.PushRequests), per(sum.PopMessages, sum.PopRequests)
	m.Efficiency.Ack = per(sum.AckSuccess+sum.AckFailed, sum.AckRequests)
	p.Leases.Active, p.Leases.Partitions, p.Leases.Batch, p.Leases.Acked = leases.Active, leases.Partitions, leases.Batch, leases.Consumed
	p.DeadLetters = reportDeadLetters{dead.Total, dead.Partitions, []errorCount{}}
	for _, e := range dead.TopErrors {
		e.Error = x.ErrorText(e.Error)
		p.DeadLetters.TopErrors = append(p.DeadLetters.TopErrors, errorCount(e))
	}
	p.Errors.AckFailed, p.Errors.DeadLetters = sum.AckFailed, sum.DeadLetters
	for i := range process {
		p.Errors.DB += process[i].DBErrors
	}
	return p, nil
}

func per(n, of int64) float64 {
	if of == 0 {
		return 0
	}
	return httpapi.Round(float64(n) / float64(of))
}

// statusAnalytics returns the number of messages pushed per interval.
func (api *API) statusAnalytics(x *httpapi.Exchange) error {
	args := x.Args("interval", "from", "to")
	interval := args.OneOf("interval", "hour", "minute", "day")
	span, err := parseTimeRange(args, time.Now(), 24*time.Hour)
	if err != nil {
		return err
	}
	span.Width = map[string]time.Duration{"minute": time.Minute, "hour": time.Hour, "day": 24 * time.Hour}[interval]
	if span.To.Sub(span.From) > maxIntervals*span.Width {
		return wire.Errorf(wire.InvalidRequest, "the range has more than %d intervals", maxIntervals)
	}
	ctx, cancel := x.DBContext()
	defer cancel()
	points, err := api.DB.TenantHistory(ctx, x.Caller.Tenant, span)
	if err != nil {
		return err
	}
	type dataPoint struct {
		Timestamp httpapi.Millis `json:"timestamp"`
		Messages  int64          `json:"messages"` // pushed
		Popped    int64          `json:"popMessages"`
		Acked     int64          `json:"ackMessages"`
		Completed int64          `json:"completedMessages"`
		Failed    int64          `json:"failedMessages"`
	}
	data := []dataPoint{}
	for i := range points {
		p := &points[i]
		data = append(data, dataPoint{httpapi.Millis(p.Bucket), p.PushMessages, p.PopMessages, p.AckSuccess + p.AckFailed, p.AckSuccess, p.AckFailed})
	}
	return x.JSON(struct {
		DataPoints []dataPoint    `json:"dataPoints"`
		Interval   string         `json:"interval"`
		From       httpapi.Millis `json:"from"`
		To         httpapi.Millis `json:"to"`
	}{data, interval, httpapi.Millis(span.From), httpapi.Millis(span.To)})
}

// maxIntervals bounds the points of one response: a week of minutes.
const maxIntervals = 7 * 24 * 60
