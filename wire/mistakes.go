package wire

import (
	"fmt"
	"slices"
	"strings"
)

// This file decides which unknown names are refused. Ignoring them would change which job runs, when or how often.
// Other unknown names get a warning; see warnings_intention.go.

// mistake is a list of names, from other queues or other routes, by which a client asks for something.
type mistake struct {
	names    string // separated by spaces, like the next three
	beside   string // the mistake applies to an object or a query that knows one of these keys
	meant    string // it is harmless if one of these keys is present, because that key decides
	harmless string // values, as JSON, that ask for what happens anyway
	fix      string // "" suggests the first key of meant
}

const (
	delayNames = "delay delayMs delaySeconds runAt deliverAt scheduledAt"
	groupNames = "group groupId groupName consumer"
	completing = `true "completed" "success" "acked" "ok" "ack"`

	delayFix  = "to deliver a message later, use POST /api/v1/timers"
	statusFix = "without a status the ack would complete the message, so set status to completed, failed or retry"
)

var mistakes = []mistake{
	{names: "success ok result outcome state type", beside: "status", meant: "status", harmless: completing, fix: statusFix},
	{names: "failed failure nack error errorMessage", beside: "status", meant: "status", harmless: `false ""`, fix: statusFix},
	{names: "status success", beside: "acknowledgments acks", harmless: completing, fix: "set status in each acknowledgment"},
	{names: "error leaseId holdPartition", beside: "acknowledgments", harmless: `false ""`, fix: "move it into each acknowledgment"},
	{names: "partition transactionId dedupUntil", beside: "items", harmless: `""`, fix: "move it into each item"},
	{names: groupNames, beside: "consumerGroup", meant: "consumerGroup", harmless: `""`},
	{names: groupNames, beside: "consumer_group", meant: "consumer_group", harmless: `""`},
	{names: groupNames + " consumerGroup", beside: "requiredLeases", harmless: `""`, fix: "set consumerGroup in each ack operation"},

	{names: delayNames + " retryAfter retryDelay", beside: "delayMs", meant: "delayMs runAt", harmless: "0"},
	{names: delayNames, beside: "delayedProcessing", meant: "delayedProcessing", harmless: "0"},
	{names: delayNames, beside: "payload items messages requiredLeases", harmless: "0", fix: delayFix},
	{names: "priority", beside: "payload", harmless: "0", fix: "push urgent jobs to a partition of their own, or to another queue"},
	{names: "ttl ttlSeconds", beside: "payload", harmless: "0", fix: "set retentionSeconds on the queue"},
	{names: "retryLimit maxRetries attempts", beside: "payload", fix: "set retryLimit on the queue"},
	{names: idNames, beside: "txn", meant: "txn"},
	{
		names: idNames, beside: "dedupUntil", meant: "transactionId", harmless: `""`,
		fix: "use transactionId, and also set dedupUntil to reuse an id once its job has started or finished",
	},
	{names: "replace", beside: "dedupUntil", harmless: "false", fix: "only a delayed push can replace a job; use POST /api/v1/timers"},
	{names: "key partitionKey partitionName orderingKey messageGroupId", beside: "partition", meant: "partition", harmless: `""`},
	{names: "body message value", beside: "data", meant: "payload data"},

	{names: "maxRetries retries maxAttempts attempts", beside: "retryLimit", meant: "retryLimit"},
	{names: "visibilityTimeout leaseSeconds lease timeout", beside: "leaseTime", meant: "leaseTime"},
	{names: "backoff backoffMs", beside: "retryBackoffMs", meant: "retryBackoffMs", harmless: "0"},
	{names: "limiter throttle", beside: "rateLimit", meant: "rateLimit"},
	{names: "dlq", beside: "deadLetterQueue", meant: "deadLetterQueue", harmless: "true"},
	{names: "encrypted encryption", beside: "encryptionEnabled", meant: "encryptionEnabled", harmless: "false"},
	{names: "ordered fifo", beside: "unordered", meant: "unordered", harmless: "true", fix: "set unordered to true"},

	{names: "visibilityTimeout leaseTime lease", beside: "leaseSeconds", meant: "leaseSeconds"},
	{names: "leaseSeconds leaseTime duration", beside: "seconds", meant: "seconds"},
	{names: "limit count max maxMessages", beside: "batch", meant: "batch"},
	{names: "queue partition", beside: "partitions", fix: "a pop names its queue and partition in the path"},
}

const idNames = "id jobId messageId dedupId deduplicationId idempotencyKey"

// decisiveKeys decide which job runs, when or how often. A misspelling of one is a mistake too.
var decisiveKeys = strings.Fields(`status consumerGroup consumer_group leaseId delayMs holdPartition seconds
	partition transactionId dedupUntil payload runAt replace requiredLeases timers push_items release_lease
	batch autoAck leaseSeconds subscriptionMode subscriptionFrom conflation
	options leaseTime retryLimit retryBackoffMs retryBackoffMaxMs maxDeliveries deadLetterQueue dlqAfterMaxRetries
	delayedProcessing windowBuffer maxWaitTimeSeconds dedupWindowSeconds unordered maxBatch maxLeases rateLimit
	retentionEnabled retentionSeconds completedRetentionSeconds retentionSinkHold encryptionEnabled`)

// guard holds the mistakes that apply to one kind of object or query. A nil guard refuses nothing.
type guard struct {
	foreign []rule
	typos   []rule // names has the one key that may be misspelled
}

// rule is a mistake that has been prepared for a list of known keys.
type rule struct {
	names    []string
	meant    seen // by index into the known keys
	harmless []string
	fix      string
}

func newGuard(known []string) *guard {
	g := new(guard)
	isKnown := func(key string) bool { return slices.Contains(known, key) }
	for _, m := range mistakes {
		if !slices.ContainsFunc(strings.Fields(m.beside), isKnown) {
			continue
		}
		r := rule{names: strings.Fields(m.names), harmless: strings.Fields(m.harmless), fix: m.fix}
		meant := strings.Fields(m.meant)
		for _, key := range meant {
			if i := slices.Index(known, key); i >= 0 {
				r.meant |= 1 << i
			}
		}
		if r.fix == "" {
			r.fix = "use " + meant[0]
		}
		g.foreign = append(g.foreign, r)
	}
	for i, key := range known {
		if slices.Contains(decisiveKeys, key) {
			g.typos = append(g.typos, rule{names: []string{strings.ToLower(key)}, meant: 1 << i, fix: "did you mean " + key + "?"})
		}
	}
	return g
}

// match returns the rule for an unknown name, or nil.
func (g *guard) match(name []byte) *rule {
	if g == nil || len(name) > maxQuotedBytes {
		return nil
	}
	for i := range g.foreign {
		if variantOf(g.foreign[i].names, name) >= 0 {
			return &g.foreign[i]
		}
	}
	var buffer [maxQuotedBytes]byte
	for i, c := range name {
		buffer[i] = lowerASCII(c)
	}
	lower := buffer[:len(name)]
	var closest *rule
	allowed := allowedTypos(len(name))
	for i := range g.typos {
		key := g.typos[i].names[0]
		if max(len(key)-len(lower), len(lower)-len(key)) > allowed {
			continue
		}
		if typos := editDistance(lower, key); typos <= allowed {
			closest, allowed = &g.typos[i], typos-1
		}
	}
	return closest
}

// refuses reports whether a name of the rule, with the given value, changes the result of a request that has the keys present.
func (r *rule) refuses(value []byte, present seen) bool {
	return r != nil && present&r.meant == 0 && string(value) != "null" && indexOf(r.harmless, value) < 0
}

// notSupported words the refusal of a name. The name is at most maxQuotedBytes long, because a rule has matched it.
func notSupported(kind string, name []byte, fix string) string {
	return fmt.Sprintf("%s '%s' is not supported here; %s", kind, appendEscaped(nil, string(name)), fix)
}

// refuseMistakes goes through the object at start again, because whether an unknown key matters depends on the other keys.
func (s *scanner) refuseMistakes(start int, keys *keySet, depth int) error {
	again := scanner{b: s.b, i: start}
	var present seen
	err := again.object(nil, depth, func(key []byte) error {
		if k, _ := again.peek(); k != kindNull {
			if i := variantOf(keys.names, key); i >= 0 {
				present |= 1 << i
			}
		}
		return again.ignore(depth)
	})
	if err != nil {
		return err
	}
	again.i = start
	return again.object(nil, depth, func(key []byte) error {
		value, err := again.ignoredValue(depth)
		if err != nil || variantOf(keys.names, key) >= 0 || variantOf(keys.quiet, key) >= 0 {
			return err
		}
		if r := keys.guard.match(key); r.refuses(value, present) {
			return bad("%s", notSupported("field", key, r.fix))
		}
		if string(value) != "null" {
			s.parser.unknown("field", key, keys.names)
		}
		return nil
	})
}
