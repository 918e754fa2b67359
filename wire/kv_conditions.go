package wire

import (
	"bytes"
	"regexp"
	"slices"
)

// A condition that is ignored lets a stale writer win, so a write refuses every condition that it would not check.

// conditionLike matches the keys by which clients of other stores state a condition.
var conditionLike = regexp.MustCompile(`(?i)^(if|only_?if|unless|expect|prev|old|compare)|^(cas|nx|xx|rev|token|overwrite)$|version|revision|etag|condition|match`)

// deleteKeys are all that a delete reads.
var deleteKeys = []string{"op", "ns", "namespace", "key", "expect", "required"}

func errStrayCondition() *Error {
	return kvInvalid("kv_bad_expect", "the request has a condition that would not be checked; give the key's version as expect, in the operation")
}

// noteUnknown records a member that is neither one of kvKeys nor a variant of one. s is at its value.
func (f *kvFields) noteUnknown(s *scanner, key []byte) {
	if k, _ := s.peek(); k != kindNull && variantOf(kvKeys.names, key) < 0 {
		f.unknown, f.unknownCondition = true, f.unknownCondition || conditionLike.Match(key)
	}
}

// refuseUnreadConditions checks an operation that changes a key or guards a change.
func (f *kvFields) refuseUnreadConditions(kind KVKind) {
	switch {
	case f.err != nil:
	case f.unknownCondition, kind != LockAcquire && f.nonZero(kvToken), kind == LockAcquire && f.has(kvExpect):
		f.err = errStrayCondition()
	case kind != KVIncr && (f.has(kvMin) || f.has(kvMax)):
		f.fail("kv_bad_body", "only incr takes min and max")
	case kind == KVDelete:
		stray := f.unknown || f.has(kvValue)
		for i := range kvFieldCount {
			stray = stray || f.nonZero(i) && !slices.Contains(deleteKeys, i.String())
		}
		if stray {
			f.fail("kv_bad_body", "a delete takes only ns, key, expect and required")
		}
	}
}

// nonZero is has, except for the zero values that typed clients send for members they do not use.
func (f *kvFields) nonZero(i kvField) bool {
	return f.has(i) && !slices.Contains([]string{"false", "0", `""`, "[]"}, string(f.raw[i]))
}

// checkKVQuery refuses a condition in the query of a list of operations.
func checkKVQuery(query []byte) error {
	for pair := range bytes.SplitSeq(query, []byte{'&'}) {
		if key, _, _ := bytes.Cut(pair, []byte{'='}); len(key) > 0 && conditionLike.Match(key) {
			return errStrayCondition()
		}
	}
	return nil
}

// CheckConditionHeaders is called for a request with If-Match, If-None-Match or If-Unmodified-Since. No route evaluates
// them, so it refuses every method but GET.
func (r *Route) CheckConditionHeaders() *Error {
	const headers = "If-Match, If-None-Match and If-Unmodified-Since are not supported"
	switch {
	case r.Method == "GET":
		return nil
	case r.Feature() == FeatureKV:
		return kvInvalid("kv_bad_expect", headers+"; give the key's version as expect in the body, or 0 for a key that must be absent")
	}
	return Errorf(InvalidRequest, headers+" on this route; a transaction's kv operations take expect")
}
