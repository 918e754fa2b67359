package findings

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/queengate/queengate/wire"
)

const (
	// maxLagSeconds is how long an available message may wait, as for the broker's state Lagging.
	maxLagSeconds = 300
	// A retry or two is normal, so a message blocks its partition only from this many deliveries or seconds.
	blockingDeliveries = 3
	blockingSeconds    = 30
	// maxLaggingQueues bounds the queues whose options are read. The lag of further ones is not reported.
	maxLaggingQueues = 100
	// delayedPerRow converts delayed jobs, which are counted in an index, to the cost of partitions.
	delayedPerRow = 100
)

// Reader sends a GET of the queue API for one cluster, and decodes the response.
type Reader func(path string, out any) error

// Queues is one reading of a cluster's queues and groups.
type Queues struct {
	Queues []Queue
	Groups []Group
	// Backlog is true if some message is unfinished, so that a finding can arise by time alone.
	Backlog bool
	// Rows counts the partitions and cursors that the broker has read, which is what the reading costs.
	Rows int64
	// Findings is set by Check, and has each kind's worst first.
	Findings []Finding
}

// Group is a consumer group on one queue.
type Group struct {
	Name, Queue, LastError              string
	Partitions, LagMessages, LagSeconds int64
	Retrying, BlockedPartitions         int64
	Throttled, RateLimitedSeconds       int64
	Stopped, Failing                    bool
	LastPollAt, PausedAt                *time.Time
}

// Queue is an entry of the list of queues.
type Queue struct {
	Name                          string
	Partitions, NoConsumerSeconds int64
	Messages                      struct{ Pending, Delayed, DeadLetter int64 }
}

// Queue returns the queue with a name, or nil.
func (r *Queues) Queue(name string) *Queue {
	if i := slices.IndexFunc(r.Queues, func(q Queue) bool { return q.Name == name }); i >= 0 {
		return &r.Queues[i]
	}
	return nil
}

func (r *Queues) group(queue, name string) *Group {
	if i := slices.IndexFunc(r.Groups, func(g Group) bool { return g.Queue == queue && g.Name == name }); i >= 0 {
		return &r.Groups[i]
	}
	return nil
}

func (r *Queues) hasFinding(g *Group) bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Queue == g.Queue && f.Group == g.Name })
}

// OfQueues reads and checks a cluster's queues and groups.
func OfQueues(read Reader) (Queues, error) {
	r, err := ReadQueues(read)
	if err == nil {
		err = r.Check(read)
	}
	return r, err
}

// ReadQueues takes two requests.
func ReadQueues(read Reader) (r Queues, _ error) {
	if err := read("/api/v1/consumer-groups", &r.Groups); err != nil {
		return r, err
	}
	var list struct{ Queues []Queue }
	if err := read("/api/v1/resources/queues", &list); err != nil {
		return r, err
	}
	r.Queues = list.Queues
	for _, g := range r.Groups {
		r.Rows, r.Backlog = r.Rows+g.Partitions, r.Backlog || g.LagMessages > 0
	}
	for _, q := range r.Queues {
		r.Rows, r.Backlog = r.Rows+q.Partitions+q.Messages.Delayed/delayedPerRow, r.Backlog || q.Messages.Pending+q.Messages.Delayed > 0
	}
	return r, nil
}

// Check runs the rules. That takes a request if a partition is blocked, and one for each queue that lags.
func (r *Queues) Check(read Reader) error {
	slices.SortStableFunc(r.Groups, func(a, b Group) int { return cmp.Compare(b.LagSeconds, a.LagSeconds) })
	blocking, err := readBlocking(read, r.Groups)
	if err != nil {
		return err
	}
	delays := deliveryDelays{read: read, byQueue: map[string]*int64{}}
	for _, g := range r.Groups {
		found, err := g.findings(blocking[[2]string{g.Queue, g.Name}], &delays)
		if err != nil {
			return err
		}
		r.Findings = append(r.Findings, found...)
	}
	r.Findings = slices.Concat(r.Findings, unreadQueues(r.Queues), deadLetters(r.Queues))
	return nil
}

// readBlocking returns the most delivered message that blocks each group, by queue and group.
func readBlocking(read Reader, groups []Group) (map[[2]string]*wire.BlockedPartition, error) {
	worst := map[[2]string]*wire.BlockedPartition{}
	if !slices.ContainsFunc(groups, func(g Group) bool { return g.BlockedPartitions > 0 }) {
		return worst, nil
	}
	var list wire.BlockedPartitions
	err := read("/api/v1/blocked-partitions?limit=100", &list)
	for _, b := range slices.Backward(list.Partitions) {
		if b.Deliveries >= blockingDeliveries || b.LagSeconds >= blockingSeconds {
			worst[[2]string{b.Queue, b.Group}] = &b
		}
	}
	return worst, err
}

// queueOptions are the options that the rules depend on.
type queueOptions struct {
	DelayedProcessing, WindowBuffer     int64
	DeadLetterQueue, DLQAfterMaxRetries bool
}

func readOptions(read Reader, queue string) (queueOptions, error) {
	q := struct{ Options queueOptions }{queueOptions{DeadLetterQueue: true}} // the default
	err := read("/api/v1/resources/queues/"+url.PathEscape(queue)+"?limit=1", &q)
	return q.Options, err
}

// deliveryDelays reads how long the options of queues hold their messages back.
type deliveryDelays struct {
	read    Reader
	byQueue map[string]*int64
}

// of returns the delay of a queue in seconds, or nil for a further queue once it has read maxLaggingQueues.
func (d *deliveryDelays) of(queue string) (*int64, error) {
	if delay, known := d.byQueue[queue]; known || len(d.byQueue) == maxLaggingQueues {
		return delay, nil
	}
	options, err := readOptions(d.read, queue)
	d.byQueue[queue] = new(options.DelayedProcessing + options.WindowBuffer)
	return d.byQueue[queue], err
}

func (g *Group) findings(blocking *wire.BlockedPartition, delays *deliveryDelays) (all []Finding, _ error) {
	queue, backlog := Name(g.Queue), Plural(g.LagMessages, "job")
	subject, object, forGroup := Name(g.Name), Name(g.Name), " for "+Name(g.Name)
	if g.Name == wire.QueueModeGroup {
		subject, object, forGroup = "The default group", "the default group", ""
	}
	add := func(f Finding) {
		f.ID, f.Queue, f.Group = ID(f.Kind, g.Queue, g.Name), g.Queue, g.Name
		f.Size = cmp.Or(f.Size, g.LagMessages, 1)
		all = append(all, f)
	}

	// A blocking message is the same problem as failing jobs, so it changes only the words and the page.
	failing := Finding{Kind: FailingJobs, Severity: Critical, Ended: fmt.Sprintf("Jobs in %s are no longer failing%s", queue, forGroup)}
	failing.Size = max(g.Retrying, g.BlockedPartitions, 1)
	switch {
	case blocking != nil:
		failing.Text = fmt.Sprintf("A message blocks %s on %s, partition %s, after %s",
			object, queue, Name(blocking.Partition), Plural(blocking.Deliveries, "attempt"))
		failing.Page = Page("messages/detail", "partition", blocking.PartitionID.String(), "offset", strconv.FormatInt(blocking.Offset, 10))
		failing.Error = *cmp.Or(blocking.LastError, new(""))
		add(failing)
	case g.Failing:
		state := "running" // a failed job is running again while none waits for a retry
		failing.Text, failing.Error = fmt.Sprintf("Jobs in %s are failing%s", queue, forGroup), g.LastError
		if g.Retrying > 0 {
			state, failing.Text = "retrying", fmt.Sprintf("%s, with %s retrying", failing.Text, Count(g.Retrying))
		}
		failing.Page = Page("queues/detail", "queue", g.Queue, "tab", "jobs", "group", g.Name, "state", state)
		add(failing)
	}

	lag := g.LagSeconds - g.RateLimitedSeconds
	groupPage := Page("groups/detail", "group", g.Name, "queue", g.Queue)
	switch {
	case g.PausedAt != nil:
		add(Finding{
			Kind: Paused, Severity: Warning, Page: groupPage,
			Text: fmt.Sprintf("%s is paused on %s, with a backlog of %s", subject, queue, backlog), Ended: fmt.Sprintf("%s is no longer paused on %s", subject, queue),
		})
	case g.Stopped && g.LastPollAt != nil:
		add(Finding{
			Kind: Stopped, Severity: Critical, Page: Page("queues/detail", "queue", g.Queue, "tab", "activity"),
			Text:  fmt.Sprintf("%s stopped reading %s %s ago, with a backlog of %s", subject, queue, duration(int64(time.Since(*g.LastPollAt).Seconds())), backlog),
			Ended: fmt.Sprintf("%s no longer has a backlog without workers on %s", subject, queue),
		})
	case lag > maxLagSeconds && blocking == nil && (!g.Failing || g.LagMessages > g.Retrying): // or else the failures explain the lag
		delay, err := delays.of(g.Queue)
		if err != nil {
			return nil, err
		}
		if delay != nil && lag-*delay > maxLagSeconds {
			add(Finding{
				Kind: Lagging, Severity: Warning, Page: groupPage,
				Text:  fmt.Sprintf("%s is %s behind on %s, with a backlog of %s", subject, duration(lag), queue, backlog),
				Ended: fmt.Sprintf("%s is no longer reported as behind on %s", subject, queue),
			})
		}
	}
	return all, nil
}

func unreadQueues(queues []Queue) (all []Finding) {
	slices.SortStableFunc(queues, func(a, b Queue) int { return cmp.Compare(b.Messages.Pending, a.Messages.Pending) })
	for _, q := range queues {
		if q.NoConsumerSeconds > maxLagSeconds {
			all = append(all, Finding{
				ID: ID(Unread, q.Name), Kind: Unread, Severity: Warning, Size: q.Messages.Pending, Queue: q.Name, Page: Page("queues/detail", "queue", q.Name),
				Text: fmt.Sprintf("%s has no consumer group, with a backlog of %s up to %s old",
					Name(q.Name), Plural(q.Messages.Pending, "job"), duration(q.NoConsumerSeconds)),
				Ended: Name(q.Name) + " no longer has a backlog without a consumer group",
			})
		}
	}
	return all
}

func deadLetters(queues []Queue) (all []Finding) {
	slices.SortStableFunc(queues, func(a, b Queue) int { return cmp.Compare(b.Messages.DeadLetter, a.Messages.DeadLetter) })
	for _, q := range queues {
		if q.Messages.DeadLetter > 0 {
			all = append(all, Finding{
				ID: ID(DeadLetters, q.Name), Kind: DeadLetters, Severity: Warning, Size: q.Messages.DeadLetter,
				Queue: q.Name, Page: Page("dead-letters", "queue", q.Name),
				Text: Plural(q.Messages.DeadLetter, "dead letter") + " to review in " + Name(q.Name), Ended: Name(q.Name) + " has no more dead letters",
			})
		}
	}
	return all
}
