package wire

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Defaults of a pop.
const (
	DefaultBatch   = 200
	DefaultTimeout = 30 * time.Second
)

// The known keys of a pop.
var popKeys = [...]string{
	"batch", "partitions", "autoAck", "wait", "timeout", "leaseSeconds", "consumerGroup", "subscriptionMode",
	"subscriptionFrom", "conflation", "autopilot", "namespace", "task", "where", "leases", "prefetch",
}

// ParsePopQuery parses the raw query string of a pop once; every failure is InvalidRequest. Keys are matched as by
// ParseArgs. Booleans are true or false in any letter case.
func ParsePopQuery(query []byte) (PopQuery, error) {
	q := PopQuery{Batch: DefaultBatch, Partitions: 1, Timeout: DefaultTimeout, Group: QueueModeGroup}
	var found [len(popKeys)]queryValue
	err := scanQuery(query, popKeys[:], found[:], false, q.set)
	if err == nil {
		err = q.checkStart()
	}
	if q.OnlyPrefetches() {
		q.Wait = false // a job that arrives later belongs to a free worker
	}
	return q, err
}

// OnlyPrefetches reports whether the pop states that it has no free worker.
func (q *PopQuery) OnlyPrefetches() bool { return q.Leases == 0 && q.Prefetch > 0 }

// checkStart refuses an unknown subscriptionMode, which would run the whole backlog.
func (q *PopQuery) checkStart() error {
	if q.SubscriptionFrom != "" || slices.Contains(backlogModes, q.SubscriptionMode) {
		return nil
	}
	mode := foldMode(q.SubscriptionMode)
	if !slices.Contains(newOnlyModes, mode) && !slices.Contains(backlogModes, mode) {
		return Errorf(InvalidRequest, "subscriptionMode must be all or new; to start at a time, send subscriptionFrom")
	}
	return nil
}

func foldMode(mode string) string { return strings.ToLower(strings.ReplaceAll(mode, " ", "")) }

// queryValue is what a query holds for one known key.
type queryValue struct {
	raw             []byte
	exact, variants int // occurrences
}

// scanQuery calls each with every known key of the query and its decoded value. found is scratch space, one element per
// known key. Variants of keys follow the rule of keySet; strict refuses them and unknown keys.
func scanQuery(query []byte, known []string, found []queryValue, strict bool, each func(key, value string) error) error {
	for len(query) > 0 {
		var pair []byte
		pair, query, _ = bytes.Cut(query, []byte{'&'})
		if len(pair) == 0 {
			continue
		}
		rawKey, raw, _ := bytes.Cut(pair, []byte{'='})
		i, key := indexOf(known, rawKey), ""
		if i < 0 {
			var ok bool
			if key, ok = decodeQuery(rawKey); !ok {
				return Errorf(InvalidRequest, "the query has an invalid escape")
			}
			i = slices.Index(known, key)
		}
		if i >= 0 {
			found[i] = queryValue{raw: raw, exact: found[i].exact + 1}
		} else if strict {
			return Errorf(InvalidRequest, "the query has a parameter that this route does not take; it takes %s", cmp.Or(strings.Join(known, ", "), "none"))
		} else if i := variantOf(known, key); i >= 0 && found[i].exact == 0 {
			found[i] = queryValue{raw: raw, variants: found[i].variants + 1}
		}
	}
	for i, key := range known {
		n := found[i].exact + found[i].variants
		if n == 0 {
			continue
		}
		value, ok := decodeQuery(found[i].raw)
		switch {
		case n > 1:
			return Errorf(InvalidRequest, "the query has %s twice", keyLabel(key))
		case !ok || !utf8.ValidString(value):
			return Errorf(InvalidRequest, "the query has an invalid escape in %s", keyLabel(key))
		}
		if err := each(key, value); err != nil {
			return err
		}
	}
	return nil
}

// keyLabel names a query key in an error. SDKs treat a 4xx that contains "timeout" as an empty poll.
func keyLabel(key string) string {
	if key == "timeout" {
		return "the wait in milliseconds"
	}
	return key
}

// newOnlyModes are the values of subscriptionMode that skip the backlog.
var newOnlyModes = []string{"new", "new-only", "new_only", "newonly"}

// backlogModes are the values that read it.
var backlogModes = []string{"", "all", "from_beginning", "earliest"}

// Start returns where the pop's group starts if it is new to the queue; the time is set for SeedTimestamp only.
// defaultMode applies when the query has neither subscriptionFrom nor subscriptionMode.
func (q *PopQuery) Start(defaultMode string) (SeedMode, time.Time) {
	switch {
	case q.Group == QueueModeGroup:
		return SeedAll, time.Time{}
	case strings.EqualFold(q.SubscriptionFrom, "now"):
		return SeedNew, time.Time{}
	case q.SubscriptionFrom != "":
		if at, ok := parseBound(q.SubscriptionFrom); ok && !at.IsZero() {
			return SeedTimestamp, at
		}
		return SeedAll, time.Time{}
	}
	if slices.Contains(newOnlyModes, cmp.Or(foldMode(q.SubscriptionMode), defaultMode)) {
		return SeedNew, time.Time{}
	}
	return SeedAll, time.Time{}
}

func (q *PopQuery) set(key, value string) (err error) {
	switch key {
	case "batch":
		q.Batch, err = queryInt(key, value)
		q.Batch, q.BatchGiven = max(q.Batch, 1), true
	case "partitions":
		q.Partitions, err = queryInt(key, value)
		q.Partitions, q.PartitionsGiven = max(q.Partitions, 0), true
	case "leases":
		if q.Leases, err = queryInt(key, value); err == nil && q.Leases < 0 {
			err = Errorf(InvalidRequest, "leases must not be negative")
		}
	case "prefetch":
		if q.Prefetch, err = queryInt(key, value); err == nil && q.Prefetch < 0 {
			err = Errorf(InvalidRequest, "prefetch must not be negative")
		}
	case "leaseSeconds":
		if q.LeaseSeconds, err = queryInt(key, value); err == nil && q.LeaseSeconds < 0 {
			err = Errorf(InvalidRequest, "leaseSeconds must not be negative; omit it to use the queue's leaseTime")
		}
	case "timeout":
		var ms int
		if ms, err = queryInt(key, value); err == nil && ms < 0 {
			err = Errorf(InvalidRequest, "the wait in the query must not be negative")
		}
		q.Timeout, q.TimeoutGiven = time.Duration(ms)*time.Millisecond, true
	case "autoAck":
		q.AutoAck, err = queryBool(key, value)
	case "wait":
		q.Wait, err = queryBool(key, value)
	case "conflation":
		q.Conflation, err = queryBool(key, value)
	case "autopilot":
		q.Autopilot, err = queryBool(key, value)
	case "consumerGroup":
		if value != "" {
			q.Group = value
		}
		err = queryName(key, value)
	case "namespace":
		q.Namespace, err = value, queryName(key, value)
	case "task":
		q.Task, err = value, queryName(key, value)
	case "where":
		if value != "" {
			err = errPopFilter
		}
	case "subscriptionMode":
		q.SubscriptionMode = value
	case "subscriptionFrom":
		q.SubscriptionFrom = value
		if value != "" && !strings.EqualFold(value, "now") {
			if _, ok := parseBound(value); !ok {
				err = Errorf(InvalidRequest, "subscriptionFrom must be now, a date, a time like 2026-09-01T10:11:12Z or milliseconds since 1970")
			}
		}
	}
	return err
}

func queryName(key, value string) error {
	if value == "." || value == ".." {
		return Errorf(InvalidRequest, "%s must not be %q", key, value)
	}
	if len(value) > MaxNameBytes {
		return Errorf(InvalidRequest, "%s is longer than %d bytes", key, MaxNameBytes)
	}
	if hasControl(value) {
		return Errorf(InvalidRequest, "control characters are not allowed in %s", key)
	}
	return nil
}

// queryInt reads a whole number. One beyond 32 bits is clamped where it is only an upper bound, which a lease time is not.
func queryInt(key, value string) (int, error) {
	n, ok := clampedInt(value)
	if !ok || key == "leaseSeconds" && n > math.MaxInt32 {
		return 0, Errorf(InvalidRequest, "%s must be a whole number, at most %d", keyLabel(key), math.MaxInt32)
	}
	return int(min(max(n, math.MinInt32), math.MaxInt32)), nil
}

// clampedInt reads a decimal number of any length, clamped to 64 bits.
func clampedInt(text string) (int64, bool) {
	n, err := strconv.ParseInt(text, 10, 64)
	return n, err == nil || errors.Is(err, strconv.ErrRange) && strings.Trim(text[1:], "0123456789") == ""
}

func queryBool(key, value string) (bool, error) {
	switch strings.ToLower(value) {
	case "true":
		return true, nil
	case "false":
		return false, nil
	}
	return false, Errorf(InvalidRequest, "%s must be true or false", key)
}

// decodeQuery undoes percent escapes and '+' once.
func decodeQuery(b []byte) (string, bool) {
	if bytes.IndexByte(b, '+') >= 0 {
		b = bytes.ReplaceAll(b, []byte{'+'}, []byte{' '})
	}
	return decodeEscapes(b)
}

// AppendQuery appends the canonical query of q, without the question mark: what a gateway sends upstream. It reads
// back through ParsePopQuery as q itself.
func (q PopQuery) AppendQuery(dst []byte) []byte {
	a := paramAppender{dst: dst}
	if q.BatchGiven {
		a.number("batch", int64(q.Batch))
	}
	if q.PartitionsGiven {
		a.number("partitions", int64(q.Partitions))
	}
	if q.Leases > 0 {
		a.number("leases", int64(q.Leases))
	}
	if q.Prefetch > 0 {
		a.number("prefetch", int64(q.Prefetch))
	}
	a.flag("autoAck", q.AutoAck)
	a.flag("wait", q.Wait)
	if q.TimeoutGiven {
		a.number("timeout", q.Timeout.Milliseconds())
	}
	if q.LeaseSeconds > 0 {
		a.number("leaseSeconds", int64(q.LeaseSeconds))
	}
	if q.Group != QueueModeGroup {
		a.text("consumerGroup", q.Group)
	}
	a.text("subscriptionMode", q.SubscriptionMode)
	a.text("subscriptionFrom", q.SubscriptionFrom)
	a.flag("conflation", q.Conflation)
	a.flag("autopilot", q.Autopilot)
	a.text("namespace", q.Namespace)
	a.text("task", q.Task)
	return a.dst
}

// paramAppender writes the parameters of a query. Texts that are empty and flags that are off are left out.
type paramAppender struct {
	dst  []byte
	some bool
}

func (a *paramAppender) key(key string) {
	if a.some {
		a.dst = append(a.dst, '&')
	}
	a.some = true
	a.dst = append(append(a.dst, key...), '=')
}

func (a *paramAppender) number(key string, n int64) {
	a.key(key)
	a.dst = strconv.AppendInt(a.dst, n, 10)
}

func (a *paramAppender) flag(key string, on bool) {
	if on {
		a.key(key)
		a.dst = append(a.dst, "true"...)
	}
}

func (a *paramAppender) text(key, value string) {
	if value != "" {
		a.key(key)
		a.dst = appendEscaped(a.dst, value)
	}
}
