package keyrules

import (
	"slices"

	"github.com/queengate/queengate/wire"
)

// CheckPartitionClaim validates a rule's partition_claim and group against its other fields. prefix precedes the name of a field.
func CheckPartitionClaim(prefix string, rule wire.ClaimRule) *Violation {
	grantsMore := slices.ContainsFunc(slices.Concat(rule.Roles, rule.Scopes), func(right string) bool {
		return !slices.Contains([]string{"produce", "consume", "producer", "consumer"}, right)
	})
	switch {
	case rule.PartitionClaim == nil && rule.Group != "":
		return violation(prefix+"group", "needs partition_claim")
	case rule.PartitionClaim == nil:
		return nil
	case rule.Only == nil:
		return violation(prefix+"partition_claim", "needs only, with the queues that the tokens may use")
	case len(rule.Only.KV) > 0:
		return violation(prefix+"partition_claim", "cannot be combined with only.kv, because KV has no partitions")
	case grantsMore:
		return violation(prefix+"partition_claim", "allows only the scopes produce and consume, or the roles producer and consumer")
	case rule.Group != "" && !wire.ValidName(rule.Group):
		return violation(prefix+"group", "expected a name other than . or .., of up to %d bytes without control characters", wire.MaxNameBytes)
	}
	return nil
}
