// Package restrict matches the names in a request against the lists of a restricted key or issuer rule
// (docs/design/gateway.md).
package restrict

import (
	"fmt"

	"github.com/queengate/queengate/wire"
)

// List says which list of a restriction must have a name.
type List uint8

const (
	// Unrestricted is met by no restriction.
	Unrestricted List = iota
	// Any is met by every restriction. It checks only the scope, before the names are known.
	Any
	// Produce is the queues that may be written.
	Produce
	// Consume is the queues that may be consumed.
	Consume
	// Describe is the queues of Produce and Consume together.
	Describe
	// KV is the key-value namespaces.
	KV
	// Lease is met if Consume is not empty. A lease id has no queue name, but only a pop of the queue returns it.
	Lease
)

// Need is one permission that a request needs. A single key or rule must have both the class and the name.
type Need struct {
	Class wire.Class
	List  List
	Name  string
}

// MetBy reports whether the restriction has the name. A nil restriction has all names.
func (n Need) MetBy(only *wire.Restriction) bool {
	if only == nil {
		return true
	}
	switch n.List {
	case Any:
		return true
	case Produce:
		return wire.MatchesPattern(only.Produce, n.Name)
	case Consume:
		return wire.MatchesPattern(only.Consume, n.Name)
	case Describe:
		return wire.MatchesPattern(only.Produce, n.Name) || wire.MatchesPattern(only.Consume, n.Name)
	case KV:
		return wire.MatchesPattern(only.KV, n.Name)
	case Lease:
		return len(only.Consume) > 0
	default:
		return false
	}
}

var errRoute = wire.Errorf(wire.Forbidden,
	"the credential is restricted to some queues and may not use this route").Because(wire.ErrRestricted)

// Refusal returns the error for a credential that has the class, but not the name.
func (n Need) Refusal() *wire.Error {
	var action string
	switch n.List {
	case Produce:
		action = fmt.Sprintf("produce to queue %q", n.Name)
	case Consume:
		action = fmt.Sprintf("consume from queue %q", n.Name)
	case Describe:
		action = fmt.Sprintf("use queue %q", n.Name)
		if n.Name == "" {
			action = "read all queues; name one of its own in the parameter queue"
		}
	case KV:
		action = fmt.Sprintf("use KV namespace %q", n.Name)
	case Lease:
		action = "consume from any queue"
	default:
		return errRoute
	}
	return wire.Errorf(wire.Forbidden, "the credential is restricted and may not %s", action).Because(wire.ErrRestricted)
}
