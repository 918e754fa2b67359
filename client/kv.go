package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math"
	"net/url"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/queengate/queengate/wire"
)

// Forever is the TTL of a key that never expires. Other TTLs must be positive and are rounded up to seconds.
const Forever time.Duration = math.MaxInt64

// KVOp is an operation on the key-value store, for [Client.KVBatch] and [Transaction.KV].
type KVOp struct {
	Op        wire.KVKind   `json:"op"`
	Namespace string        `json:"ns"`
	Key       string        `json:"key,omitempty"`
	Value     any           `json:"value"`              // encoded as JSON
	TTL       time.Duration `json:"-"`                  // needed by put, putIfAbsent and incr
	Expect    *int64        `json:"expect,omitempty"`   // the version that the key must have; 0: absent
	Required  bool          `json:"required,omitempty"` // undo everything unless this is applied

	Delta json.Number `json:"delta,omitempty"` // of incr, with optional inclusive bounds
	Min   json.Number `json:"min,omitempty"`
	Max   json.Number `json:"max,omitempty"`

	Keys     []string `json:"keys,omitzero"`    // of getMany
	Prefix   string   `json:"prefix,omitempty"` // of getPrefix, as the next three
	After    string   `json:"after,omitempty"`
	Limit    int      `json:"limit,omitempty"`
	KeysOnly bool     `json:"keysOnly,omitempty"`
}

// MarshalJSON encodes the operation as the server reads it.
func (op KVOp) MarshalJSON() ([]byte, error) {
	for _, key := range append([]string{op.Key, op.Prefix, op.After}, op.Keys...) {
		if !utf8.ValidString(key) { // encoding/json would change it into another key
			return nil, fmt.Errorf("key %q is not valid UTF-8", key)
		}
	}
	value, err := marshalValue(op.Value)
	if err != nil {
		return nil, fmt.Errorf("value of key %q: %w", op.Key, err)
	}
	op.Value = json.RawMessage(value)
	type fields KVOp
	out := struct {
		fields
		TTL     int  `json:"ttlSeconds,omitempty"`
		Forever bool `json:"forever,omitempty"`
	}{fields: fields(op), Forever: op.TTL == Forever}
	if !out.Forever {
		out.TTL = seconds(op.TTL)
	}
	return marshal(out)
}

func (op KVOp) writes() bool { return op.Op.Flow() != wire.FlowRead }

// kvResources leaves out counters and conditional writes, which cannot overwrite a newer value.
func kvResources(ops []KVOp) (writes []resource) {
	for i := range ops {
		if op := &ops[i]; op.Expect == nil && (op.Op == wire.KVPut || op.Op == wire.KVDelete) {
			writes = append(writes, resourceOf("kv", op.Namespace, op.Key)...)
		}
	}
	return writes
}

// KVEntry is a key with its value.
type KVEntry struct {
	Key       string          `json:"key"`
	Value     json.RawMessage `json:"value,omitempty"`    // nil if the credential may not read values
	Version   int64           `json:"version"`            // rises with every write; 0: no such key
	ExpiresAt time.Time       `json:"expiresAt,omitzero"` // set by reads, unless the key never expires
	UpdatedAt time.Time       `json:"updatedAt,omitzero"` // set by reads
}

// KVResult is the result of a [KVOp]. A write that was not applied is no error: it has a Reason and the current entry.
type KVResult struct {
	KVEntry
	Found   bool          `json:"found,omitempty"`
	Applied bool          `json:"applied,omitempty"`
	Reason  wire.KVReason `json:"reason,omitempty"`

	Rows      []KVEntry `json:"rows,omitempty"`
	Missing   []string  `json:"missing,omitempty"`
	Truncated bool      `json:"truncated,omitempty"`
	NextAfter string    `json:"nextAfter,omitempty"`
}

// PreconditionError says that a required operation was not applied, so nothing was written.
type PreconditionError struct {
	Index   int             `json:"-"` // among the KV operations
	Reason  wire.KVReason   `json:"kvReason"`
	Version int64           `json:"version"` // of the key now
	Value   json.RawMessage `json:"value"`
}

// Error names the operation and the reason.
func (e *PreconditionError) Error() string {
	return fmt.Sprintf("required KV operation %d was not applied: %s", e.Index, e.Reason)
}

// KVBatch runs ops atomically and returns their results in order. Errors: [*PreconditionError], [*Error]. A batch that
// writes is not repeated once it may have been committed.
func (c *Client) KVBatch(ctx context.Context, ops ...KVOp) ([]KVResult, error) {
	if len(ops) == 0 {
		return nil, nil
	}
	writes := kvResources(ops)
	if len(ops) > 1 || len(writes) == 0 || ops[0].Op != wire.KVPut || ops[0].TTL <= 0 {
		return c.applyKV(ctx, ops, writes)
	}
	put := ops[0]
	value, err := marshalValue(put.Value)
	if err != nil {
		return nil, fmt.Errorf("value of key %q: %w", put.Key, err)
	}
	put.Value = json.RawMessage(value) // a copy, because the request may outlast the call
	return writeNewest(ctx, c, writes, "put", overwrite[[]KVResult]{
		extent: extent{size: len(value)},
		send:   func(ctx context.Context) ([]KVResult, error) { return c.applyKV(ctx, []KVOp{put}, nil) },
		replaced: func(newer []KVResult) []KVResult {
			own := newer[0]
			// No Expect may match this version. Versions only rise, and 0 would mean an absent key.
			if own.Version = cmp.Or(own.Version-1, 1<<53-1); own.Value != nil {
				own.Value = put.Value.(json.RawMessage)
			}
			return []KVResult{own}
		},
	})
}

// applyKV sends ops after the client's earlier calls that write any of writes.
func (c *Client) applyKV(ctx context.Context, ops []KVOp, writes []resource) ([]KVResult, error) {
	var response struct {
		PreconditionError
		Results     []KVResult
		FailedIndex int
	}
	r, err := c.ask(ctx, &call{method: "POST", path: "/api/v1/kv", body: ops, repeatable: !slices.ContainsFunc(ops, KVOp.writes), writes: writes}, &response)
	switch {
	case err != nil:
		return nil, err
	case response.Reason != "":
		response.Index = response.FailedIndex
		return nil, &response.PreconditionError
	case len(response.Results) != len(ops):
		return nil, r.strange(errResultCount)
	}
	return response.Results, nil
}

var errResultCount = errors.New("the results do not match the operations")

// KVNamespaces returns the namespaces that have keys.
func (c *Client) KVNamespaces(ctx context.Context) (all []wire.KVNamespace, err error) {
	for after := ""; ; {
		var page wire.KVNamespaces
		if _, err := c.ask(ctx, &call{method: "GET", path: "/api/v1/resources/kv/namespaces?after=" + url.QueryEscape(after), repeatable: true}, &page); err != nil {
			return nil, err
		}
		if all, after = append(all, page.Namespaces...), page.NextAfter; after == "" {
			return all, nil
		}
	}
}

// KV is one namespace of the key-value store. It is safe for concurrent use.
type KV struct {
	c         *Client
	namespace string
}

// KV returns a namespace. It need not be created first.
func (c *Client) KV(namespace string) KV { return KV{c, namespace} }

// Do runs one operation in the namespace.
func (kv KV) Do(ctx context.Context, op KVOp) (KVResult, error) {
	op.Namespace = kv.namespace
	results, err := kv.c.KVBatch(ctx, op)
	if err != nil {
		return KVResult{}, err
	}
	return results[0], nil
}

// Get reads a key. Found is false if there is none.
func (kv KV) Get(ctx context.Context, key string) (KVResult, error) {
	return kv.Do(ctx, KVOp{Op: wire.KVGet, Key: key})
}

// Put sets the value and the TTL of a key.
func (kv KV) Put(ctx context.Context, key string, value any, ttl time.Duration) (KVResult, error) {
	return kv.Do(ctx, KVOp{Op: wire.KVPut, Key: key, Value: value, TTL: ttl})
}

// CompareAndSet is Put if the key has the given version, or is absent for version 0.
func (kv KV) CompareAndSet(ctx context.Context, key string, version int64, value any, ttl time.Duration) (KVResult, error) {
	return kv.Do(ctx, KVOp{Op: wire.KVPut, Key: key, Value: value, TTL: ttl, Expect: &version})
}

// Delete removes a key and returns what it held.
func (kv KV) Delete(ctx context.Context, key string) (KVResult, error) {
	return kv.Do(ctx, KVOp{Op: wire.KVDelete, Key: key})
}

// Incr adds to a number, starting from 0. The TTL applies only when that creates the key.
func (kv KV) Incr(ctx context.Context, key string, delta int64, ttl time.Duration) (KVResult, error) {
	return kv.Do(ctx, KVOp{Op: wire.KVIncr, Key: key, Delta: json.Number(fmt.Sprint(delta)), TTL: ttl})
}

// Once reports true to the first caller with this key, and false to all others until the TTL ends.
func (kv KV) Once(ctx context.Context, key string, ttl time.Duration) (won bool, err error) {
	r, err := kv.CompareAndSet(ctx, key, 0, true, ttl)
	return r.Applied, err
}

// List yields the entries whose key begins with prefix, in byte order. It reads page by page, so it is no snapshot.
// An error ends the sequence.
func (kv KV) List(ctx context.Context, prefix string) iter.Seq2[KVEntry, error] {
	return func(yield func(KVEntry, error) bool) {
		for op := (KVOp{Namespace: kv.namespace, Prefix: prefix, Limit: 1000}); ; {
			var page KVResult
			if _, err := kv.c.ask(ctx, &call{method: "POST", path: "/api/v1/resources/kv/list", body: op, repeatable: true}, &page); err != nil {
				yield(KVEntry{}, err)
				return
			}
			for _, entry := range page.Rows {
				if !yield(entry, nil) {
					return
				}
			}
			if op.After = page.NextAfter; op.After == "" {
				return
			}
		}
	}
}
