package client

import (
	"context"
	"errors"
	"slices"
)

// A request that several callers share must not store the write of one that has given up, unless an attempt may have already.

// errCallerLeft ends a shared request before an attempt, so that it can be built again without the cancelled call.
var errCallerLeft = errors.New("a caller of the shared request has given up")

type callersKey struct{}

// withCallers returns the context of a request that is sent for these callers.
func withCallers(ctx context.Context, callers []context.Context) context.Context {
	return context.WithValue(ctx, callersKey{}, callers)
}

// callersOf returns nil for a request that is not shared.
func callersOf(ctx context.Context) []context.Context {
	callers, _ := ctx.Value(callersKey{}).([]context.Context)
	return callers
}

func callerLeft(ctx context.Context) bool {
	return slices.ContainsFunc(callersOf(ctx), func(caller context.Context) bool { return caller.Err() != nil })
}
