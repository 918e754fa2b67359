package wire

import (
	"encoding/json"
	"strconv"
	"strings"
	"time"
)

// kvWriter appends JSON and places the commas. Values pass through byte for byte, which encoding/json does not offer.
type kvWriter struct{ b []byte }

// next begins a member, or an array element if name is empty, and returns the buffer.
func (w *kvWriter) next(name string) []byte {
	b := w.b
	if n := len(b); n > 0 && b[n-1] != '{' && b[n-1] != '[' {
		b = append(b, ',')
	}
	if name != "" {
		b = append(append(append(b, '"'), name...), '"', ':')
	}
	return b
}

func (w *kvWriter) open(name string, bracket byte) { w.b = append(w.next(name), bracket) }
func (w *kvWriter) close(bracket byte)             { w.b = append(w.b, bracket) }
func (w *kvWriter) text(name, v string)            { w.b = AppendString(w.next(name), v) }
func (w *kvWriter) textOrNull(name, v string)      { w.b = appendNullable(w.next(name), v) }
func (w *kvWriter) number(name string, v int64)    { w.b = strconv.AppendInt(w.next(name), v, 10) }
func (w *kvWriter) flag(name string, v bool)       { w.b = strconv.AppendBool(w.next(name), v) }

func (w *kvWriter) time(name string, v time.Time) {
	if v.IsZero() {
		w.textOrNull(name, "")
		return
	}
	w.b = AppendMicros(w.next(name), v)
}

// AppendKVResponse appends the response to a request that ScanKV read for the same route.
func AppendKVResponse(dst []byte, route Op, ops []KVOp, results []KVResult) []byte {
	w := kvWriter{append(dst, '{')}
	switch route {
	case OpKV, OpLocks:
		w.open("results", '[')
		for i := range ops {
			w.open("", '{')
			w.number("index", int64(i))
			if route == OpLocks {
				w.lockResult(&ops[i], &results[i])
			} else {
				w.result(&ops[i], &results[i])
			}
			w.close('}')
		}
		w.close(']')
	case OpKVList:
		w.page(&results[0], true)
		size := 0
		for _, row := range results[0].Rows {
			size += len(row.Value)
		}
		w.number("bytes", int64(size))
	default:
		w.number("index", 0)
		w.result(&ops[0], &results[0])
	}
	return append(w.b, '}')
}

// AppendKVFailure appends the response to a call that was undone because its required operation failed was not applied.
func AppendKVFailure(dst []byte, failed int, r *KVResult) []byte {
	w := kvWriter{append(dst, '{')}
	w.text("reason", string(ReasonKVPrecondition))
	w.failure(failed, r)
	return append(w.b, '}')
}

func (w *kvWriter) failure(index int, r *KVResult) {
	w.flag("ok", false)
	w.number("failedIndex", int64(index))
	w.text("kvReason", string(r.Reason))
	w.valueAndVersion(&r.KVRow)
}

func (w *kvWriter) valueAndVersion(r *KVRow) {
	if r.Value != nil {
		w.b = append(w.next("value"), r.Value...)
	} else if r.Version == 0 {
		w.textOrNull("value", "")
	}
	w.number("version", r.Version)
}

func (w *kvWriter) row(r *KVRow) {
	w.valueAndVersion(r)
	w.time("expiresAt", r.ExpiresAt)
	w.time("updatedAt", r.UpdatedAt)
}

func (w *kvWriter) rows(r *KVResult, markExpired bool) {
	w.open("rows", '[')
	for i := range r.Rows {
		w.open("", '{')
		w.text("key", r.Rows[i].Key)
		w.row(&r.Rows[i])
		if markExpired {
			w.flag("expired", r.Rows[i].Expired)
		}
		w.close('}')
	}
	w.close(']')
	w.flag("truncated", r.Truncated)
}

func (w *kvWriter) page(r *KVResult, markExpired bool) {
	w.rows(r, markExpired)
	next := ""
	if r.Truncated {
		next = r.Rows[len(r.Rows)-1].Key
	}
	w.textOrNull("nextAfter", next)
}

func (w *kvWriter) verdict(name string, reason KVReason) {
	w.flag(name, reason == "")
	if reason != "" {
		w.text("reason", string(reason))
	}
}

func (w *kvWriter) result(op *KVOp, r *KVResult) {
	w.text("op", string(op.Kind))
	switch op.Kind {
	case KVGetPrefix:
		w.page(r, false)
	case KVGetMany:
		w.rows(r, false)
		w.open("missing", '[')
		for _, key := range r.Missing {
			w.text("", key)
		}
		w.close(']')
	case KVGet:
		w.flag("found", r.Version != 0)
		w.text("key", op.Key)
		if r.Version != 0 {
			w.row(&r.KVRow)
		}
	default:
		w.verdict("applied", r.Reason)
		w.text("key", op.Key)
		if op.Kind == KVCheck && r.Reason == "" {
			w.number("version", r.Version)
		} else {
			w.valueAndVersion(&r.KVRow)
		}
	}
}

// PermitValue returns the value of a permit that owner holds.
func PermitValue(owner string) []byte {
	return append(appendNullable([]byte(`{"owner":`), owner), '}')
}

// Owner returns the owner of a permit, or "" if its value names none.
func (r *KVRow) Owner() string {
	var permit struct{ Owner string }
	_ = json.Unmarshal(r.Value, &permit) // a plain put may have stored any value here
	return permit.Owner
}

// Slot returns the slot of a permit, or -1 if its key is no PermitKey.
func (r *KVRow) Slot() int {
	name, digits, _ := strings.Cut(r.Key, "#")
	if slot, _ := strconv.Atoi(digits); slot >= 0 && slot < MaxLockPermits && PermitKey(name, slot) == r.Key {
		return slot
	}
	return -1
}

var lockVerdicts = map[KVKind]string{LockAcquire: "acquired", LockRenew: "renewed", LockRelease: "released"}

func (w *kvWriter) lockResult(op *KVOp, r *KVResult) {
	w.text("name", op.Key)
	if op.Kind == LockHolders {
		w.text("op", string(KVGet))
		w.flag("held", len(r.Rows) > 0)
		w.flag("truncated", r.Truncated)
		w.holders(r.Rows)
		return
	}
	w.text("op", string(op.Kind))
	w.verdict(lockVerdicts[op.Kind], r.Reason)
	switch {
	case op.Kind == LockRelease:
		w.number("slot", int64(op.Slot))
	case r.Reason != "":
		w.holders(r.Rows)
	default:
		w.permit(&r.KVRow)
		if r.Already {
			w.flag("already", true)
		}
		w.open("guard", '{')
		w.text("op", string(KVCheck))
		w.text("ns", LockNamespace)
		w.text("key", r.Key)
		w.number("expect", r.Version)
		w.flag("required", true)
		w.close('}')
	}
}

func (w *kvWriter) holders(permits []KVRow) {
	w.open("holders", '[')
	for i := range permits {
		w.open("", '{')
		w.permit(&permits[i])
		w.time("since", permits[i].CreatedAt)
		w.time("renewedAt", permits[i].UpdatedAt)
		w.close('}')
	}
	w.close(']')
}

func (w *kvWriter) permit(r *KVRow) {
	w.number("slot", int64(r.Slot()))
	w.textOrNull("owner", r.Owner())
	w.number("token", r.Version)
	w.time("expiresAt", r.ExpiresAt)
}
