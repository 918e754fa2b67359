package wire

import (
	"bytes"
	"math/big"
	"strconv"
	"time"
)

// Limits of the key-value store.
const (
	MaxKVValueBytes = 64 << 10
	MaxKVListBytes  = 4 << 20 // rows of all getMany and getPrefix operations of one call
	MaxLockPermits  = 1024

	maxKVPage       = 1000
	defaultKVPage   = 100
	maxLockName     = 256 // bytes of a name or an owner
	maxDecimalBytes = 1024
	maxDecimalPower = 400 // covers every float64
)

// LockNamespace holds the permits of locks, each under its PermitKey.
const LockNamespace = "queen-locks"

// PermitKey returns the key of one permit of a lock.
func PermitKey(name string, slot int) string { return name + "#" + strconv.Itoa(slot) }

// KVKind names an operation on keys or locks.
type KVKind string

const (
	KVGet         KVKind = "get"
	KVGetMany     KVKind = "getMany"
	KVGetPrefix   KVKind = "getPrefix"
	KVCheck       KVKind = "check"
	KVPut         KVKind = "put"
	KVPutIfAbsent KVKind = "putIfAbsent"
	KVDelete      KVKind = "delete"
	KVIncr        KVKind = "incr"
	LockAcquire   KVKind = "acquire"
	LockRenew     KVKind = "renew"
	LockRelease   KVKind = "release"
	LockHolders   KVKind = "holders" // "get" on the wire
)

// Flow returns FlowWrite, FlowRemove or FlowRead.
func (k KVKind) Flow() Flow {
	switch k {
	case KVPut, KVPutIfAbsent, KVIncr, LockAcquire, LockRenew:
		return FlowWrite
	case KVDelete, LockRelease:
		return FlowRemove
	}
	return FlowRead
}

// Lists reports whether the operation reads several rows. Those run last in a call.
func (k KVKind) Lists() bool { return k == KVGetMany || k == KVGetPrefix || k == LockHolders }

// KVOp is one validated operation.
type KVOp struct {
	Kind      KVKind
	Namespace string
	Key       string        // also the prefix of getPrefix and the name of a lock
	Value     []byte        // JSON; aliases the request body
	TTL       time.Duration // 0: forever
	Expect    *int64        // the version or token that the key must have; 0: no live key
	Required  bool          // if the operation is not applied, the whole call is undone

	Delta, Min, Max *big.Rat // of incr

	Keys           []string // of getMany
	After          string
	Limit          int // rows of a page, or permits of a lock
	KeysOnly       bool
	IncludeExpired bool

	Owner string
	Slot  int
}

// KVRow is a key with its value. Version 0 means that there is no such key.
type KVRow struct {
	Key       string
	Value     []byte // nil if it was not read or must not be shown
	Version   int64
	ExpiresAt time.Time // zero: never
	CreatedAt time.Time
	UpdatedAt time.Time
	Expired   bool
}

// KVReason says why an operation was not applied.
type KVReason string

const (
	KVExists       KVReason = "exists"
	KVAbsent       KVReason = "absent"
	KVOtherVersion KVReason = "version"
	KVOutOfBounds  KVReason = "limit"
	KVNotANumber   KVReason = "type"
	LockHeld       KVReason = "held"
	LockLost       KVReason = "lost"
)

// KVResult is the result of one operation.
type KVResult struct {
	KVRow              // as read, written or deleted
	Reason    KVReason // "": applied
	Rows      []KVRow  // of a list, or the permits of a lock
	Missing   []string
	Truncated bool
	Already   bool // the owner held the permit before
}

// ParseDecimal returns the exact number that a valid JSON value holds. It returns nil for other values and for numbers
// too large to compute with.
func ParseDecimal(value []byte) *big.Rat {
	if len(value) > maxDecimalBytes {
		return nil
	}
	if n, err := strconv.ParseInt(string(value), 10, 64); err == nil {
		return new(big.Rat).SetInt64(n)
	}
	if i := bytes.IndexAny(value, "eE"); i >= 0 {
		if power, err := strconv.Atoi(string(value[i+1:])); err != nil || power > maxDecimalPower || power < -maxDecimalPower {
			return nil
		}
	}
	n, _ := new(big.Rat).SetString(string(value))
	return n
}

// FormatDecimal returns a sum of decimals as JSON without trailing zeros, or nil if ParseDecimal would not read it back.
func FormatDecimal(n *big.Rat) []byte {
	digits := 0
	if !n.IsInt() {
		digits, _ = n.FloatPrec()
	}
	if text := n.FloatString(digits); len(text) <= maxDecimalBytes {
		return []byte(text)
	}
	return nil
}

// The body decides which role and feature a batch needs, so its route has the mildest class and flow.
var kvRoutes = []routeSpec{
	{
		Route: Route{"POST", "/api/v1/kv", OpKV, ClassAnyRole, CostRequest, AccessReadWrite, true, ByTenant, "run key-value operations atomically"},
		flow:  FlowRead, feature: FeatureKV, id: "kv", tag: "kv", body: "KVRequest", responses: returns("KVResponse"),
	},
	{
		Route: Route{"GET", "/api/v1/kv/:ns/:key", OpKVGet, ClassAnyRole, CostRequest, AccessReadOnly, true, ByTenant, "read a key"},
		flow:  FlowRead, feature: FeatureKV, id: "kvGet", tag: "kv", responses: returns("KVResult"),
	},
	{
		Route: Route{"PUT", "/api/v1/kv/:ns/:key", OpKVPut, ClassProduce, CostRequest, AccessReadWrite, true, ByTenant, "write a key"},
		flow:  FlowWrite, feature: FeatureKV, id: "kvPut", tag: "kv", body: "KVPutRequest", responses: returns("KVResult"),
	},
	{
		Route: Route{"DELETE", "/api/v1/kv/:ns/:key", OpKVDelete, ClassProduceOrAdmin, CostRequest, AccessReadWrite, true, ByTenant, "delete a key"},
		flow:  FlowRemove, feature: FeatureKV, id: "kvDelete", tag: "kv", body: "KVDeleteRequest", optional: true, responses: returns("KVResult"),
	},
	{
		Route: Route{"POST", "/api/v1/locks", OpLocks, ClassAnyRole, CostRequest, AccessReadWrite, true, ByTenant, "acquire, renew, release or read locks"},
		flow:  FlowRead, feature: FeatureKV, id: "locks", tag: "kv", body: "LocksRequest", responses: returns("LocksResponse"),
	},
	{
		Route: Route{"GET", "/api/v1/resources/kv/namespaces", OpKVNamespaces, ClassRead, CostRequest, AccessReadOnly, true, ByTenant, "list key-value namespaces"},
		flow:  FlowRead, feature: FeatureKV, id: "kvNamespaces", tag: "kv", query: []queryParam{{name: "after", kind: "string"}}, responses: returns("KVNamespaces"),
	},
	{
		Route: Route{"POST", "/api/v1/resources/kv/list", OpKVList, ClassAnyRole, CostRequest, AccessReadOnly, true, ByTenant, "list the keys of a namespace"},
		flow:  FlowRead, feature: FeatureKV, id: "kvList", tag: "kv", body: "KVListRequest", responses: returns("KVPage"),
	},
}

// KVNamespace is a namespace with the number and size of its live keys.
type KVNamespace struct {
	Namespace string `json:"namespace"`
	Keys      int64  `json:"keys"`
	Bytes     int64  `json:"bytes"`
}

// KVNamespaces is one page of namespaces.
type KVNamespaces struct {
	Namespaces []KVNamespace `json:"namespaces"`
	NextAfter  string        `json:"nextAfter,omitempty"`
}
