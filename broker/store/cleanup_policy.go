package store

import (
	"fmt"

	"github.com/queengate/queengate/internal/protocol/kafkawire"
	"github.com/queengate/queengate/wire"
)

// Kafka's tools replay a topic with cleanup.policy=compact to find each key's last value. Nothing is compacted here, so such a
// topic must keep every record. Its RetentionSeconds are stored, but stay disabled.

// applyTopicChange sets the retention and the cleanup policy that a Kafka client asks for.
func applyTopicChange(q *Queue, c kafkawire.TopicChange, created bool, unbounded Unbounded) error {
	o, oldPolicy := &q.Options, q.Options.CleanupPolicy
	if c.CleanupPolicy != nil {
		o.CleanupPolicy = *c.CleanupPolicy
	}
	if o.CleanupPolicy != oldPolicy {
		o.CompletedRetentionSeconds = 0 // it may be the plan's default
		if !o.RetentionEnabled && oldPolicy != kafkawire.Compact {
			o.RetentionSeconds = 0 // a rule that had no effect must not begin to delete
		}
	}
	if c.RetentionSeconds != nil {
		o.RetentionSeconds = *c.RetentionSeconds
	}
	switch {
	case o.CleanupPolicy == kafkawire.Compact && oldPolicy != kafkawire.Compact && unbounded.seconds() != nil:
		return &wire.Error{
			Code:   wire.QuotaExceeded,
			Detail: fmt.Sprintf("cleanup.policy=compact would keep every record of %q, but the plan allows %d seconds", q.Name, unbounded.Ceiling),
			Limit:  &wire.Limit{Name: "retention", Limit: float64(unbounded.Ceiling), Unit: "seconds"},
		}
	case o.CleanupPolicy == kafkawire.Compact:
		o.RetentionEnabled, o.MaxWaitTimeSeconds = false, 0
		return nil
	case c.RetentionSeconds == nil && o.CleanupPolicy == oldPolicy && !created:
		return nil
	case o.RetentionSeconds > 0 && !o.RetentionEnabled:
		o.RetentionEnabled, o.CompletedRetentionSeconds = true, 0 // as above
	}
	return unbounded.apply(q.Name, o)
}

// LimitRetention applies the plan to options that a configure has set, or refuses them. The plan never shortens a topic that
// keeps every record.
func (c *Caps) LimitRetention(q *Queue) error {
	o := &q.Options
	if o.CleanupPolicy != kafkawire.Compact {
		return c.Unbounded.apply(q.Name, o)
	}
	if o.MaxWaitTimeSeconds > 0 || o.RetentionEnabled && max(o.RetentionSeconds, o.CompletedRetentionSeconds) > 0 {
		return wire.Errorf(wire.Conflict, "queue %q is a Kafka topic with cleanup.policy=compact, and must keep every message; "+
			"change that setting with a Kafka client before you set a retention or maxWaitTimeSeconds", q.Name)
	}
	return nil
}
