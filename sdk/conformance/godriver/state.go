package main

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

// clientState is a client with the messages that it has popped last, and its lock.
type clientState struct {
	c         *client.Client
	popped    atomic.Pointer[[]client.Message]
	ephemeral atomic.Pointer[[]wire.EphemeralMessage]

	mu     sync.Mutex // guards permit
	permit client.Permit
}

var namedClients sync.Map // of *clientState

func (s *session) lastPopped() client.Message { return (*s.popped.Load())[0] }

func (s *session) usePopped(ctx context.Context) (err error) {
	switch m := s.lastPopped(); s.Op {
	case "ack":
		err = s.c.Ack(ctx, m)
	case "fail":
		_, err = s.c.Settle(ctx, client.Settlement{Message: &m, Status: client.Failed, Delay: s.DelayMs.duration()})
	case "extend":
		_, err = s.c.Extend(ctx, m.LeaseID, s.TTLMs.duration())
	case "commit":
		_, err = s.transaction(s.Steps).AckAndCommit(ctx, m)
	}
	return err
}

func (s *session) usePermit(ctx context.Context) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch s.Op {
	case "acquire":
		s.permit, err = s.c.AcquireLock(ctx, s.Name, client.LockOptions{TTL: s.TTLMs.duration()})
	case "renew":
		s.permit, err = s.c.RenewLock(ctx, s.permit, s.TTLMs.duration())
	case "release":
		err = s.c.ReleaseLock(ctx, s.permit)
	}
	return err
}
