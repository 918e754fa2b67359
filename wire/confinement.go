package wire

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"
)

// Confinement is where a token that matches a rule with a partition_claim may produce, or where it may consume. It has a grant for each
// rule that gives that right. Gateways and brokers both check it: see "Tokens for one partition" in docs/design/gateway.md.
// A caller that is not confined has nil.
type Confinement []QueueGrant

// QueueGrant is what one rule allows.
type QueueGrant struct {
	Queues    []string `json:"q"`          // patterns, as in a Restriction
	Partition string   `json:"p,omitzero"` // "" for a rule without a partition_claim, which allows every partition and group
	Group     string   `json:"g,omitzero"` // QueueModeGroup if the rule names none
}

// ErrAckWithoutLease refuses such an ack of a restricted or confined caller.
var ErrAckWithoutLease = Errorf(Forbidden, "the credential is restricted: every ack must have its leaseId")

// ErrRestricted is the cause of a refusal for a name or route outside a Restriction or Confinement.
var ErrRestricted = errors.New("outside the credential's restriction")

var (
	errOtherPartition = Errorf(Forbidden, "the token may push only to its own partition, in the queues of its rule").Because(ErrRestricted)
	errOtherSource    = Errorf(Forbidden,
		"the token may consume only from its own partition, by name, in the queues and the consumer group of its rule").Because(ErrRestricted)
)

// Confinable reports whether the route enforces a Confinement. On all others, a rule with a partition_claim grants nothing.
func (r *Route) Confinable() bool {
	switch r.Op {
	case OpPush, OpPop, OpPopPartition, OpAck, OpAckBatch, OpExtend, OpReleaseLostPops:
		return true
	default:
		return false
	}
}

// ValidName reports whether name can name a partition or a consumer group.
func ValidName(name string) bool { return name != "" && checkName("name", name) == nil }

// MatchesPattern reports whether name is one of a Restriction's patterns, or has the prefix of one that ends in *.
func MatchesPattern(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		if prefix, ok := strings.CutSuffix(pattern, "*"); ok {
			return strings.HasPrefix(name, prefix)
		}
		return name == pattern
	})
}

// covers is false for the empty queue of a pop by namespace or task.
func (g QueueGrant) covers(queue string) bool { return queue != "" && MatchesPattern(g.Queues, queue) }

// String returns c as a cell token carries it, or "" for nil.
func (c Confinement) String() string {
	if c == nil {
		return ""
	}
	text, _ := json.Marshal(c) // strings always encode
	return string(text)
}

// OwnPartitions returns the partitions that the caller is confined to in a queue that it may use, or nil if it may use all.
func (c Confinement) OwnPartitions(queue string) (names []string) {
	for _, g := range c {
		if !g.covers(queue) {
			continue
		}
		if g.Partition == "" {
			return nil
		}
		names = append(names, g.Partition)
	}
	return names
}

// Confines reports whether the caller may use only its own partitions of a queue.
func (c Confinement) Confines(queue string) bool { return c.OwnPartitions(queue) != nil }

// pushPartition returns the partition that an item goes to, or Forbidden. named is "" if the item has none.
func (c Confinement) pushPartition(queue, named string) (string, error) {
	var refusal error = errOtherPartition
	for _, g := range c {
		switch {
		case !g.covers(queue):
		case g.Partition == "":
			refusal = nil
		case named == "" || named == g.Partition:
			return g.Partition, nil
		}
	}
	return named, refusal
}

// ReadsAs returns the group as which a request that names group reads a partition, or "" if it may not read it. QueueModeGroup stands
// for the rule's group, unless the caller may read without one.
func (c Confinement) ReadsAs(queue, partition, group string) (implied string) {
	for _, g := range c {
		switch {
		case !g.covers(queue):
		case g.Partition == "", g.Partition == partition && g.Group == group:
			return group
		case g.Partition == partition && group == QueueModeGroup:
			implied = cmp.Or(implied, g.Group)
		}
	}
	return implied
}

// GroupIn is ReadsAs for a request that names no partition. It fails with Forbidden.
func (c Confinement) GroupIn(queue, group string) (string, error) {
	for _, g := range c {
		if readsAs := c.ReadsAs(queue, g.Partition, group); readsAs != "" {
			return readsAs, nil
		}
	}
	return "", errOtherSource
}

// AdjustPop gives a pop the group of its rule, and replaces the options with which it would register that group for all users.
// The group starts with all messages, so that one user's first pop skips none of another's.
func (c Confinement) AdjustPop(params Params, q PopQuery) PopQuery {
	queue, partition := params[0], params[1]
	q.Group = cmp.Or(c.ReadsAs(queue, partition, q.Group), q.Group)
	if c.Confines(queue) {
		q.SubscriptionMode, q.SubscriptionFrom, q.Conflation = "all", "", false
	}
	return q
}

// CheckPop returns Forbidden unless the caller may pop with q, which AdjustPop has returned.
func (c Confinement) CheckPop(params Params, q PopQuery) error {
	if c.ReadsAs(params[0], params[1], q.Group) == "" || c.AdjustPop(params, q) != q {
		return errOtherSource
	}
	return nil
}

// CheckAcks returns Forbidden for an ack without a lease, or of a group that no grant has. Only a broker can check its partition.
func (c Confinement) CheckAcks(r AckRequest) error {
	if slices.ContainsFunc(r.Items, func(it AckItem) bool { return it.LeaseID == "" }) {
		return ErrAckWithoutLease
	}
	allows := func(g QueueGrant) bool { return g.Partition == "" || r.Group == g.Group || r.Group == QueueModeGroup }
	if !slices.ContainsFunc(c, allows) {
		return errOtherSource
	}
	return nil
}
