package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime/debug"
	"sync"
)

// Server serves Kafka clients. Set its fields before Serve.
type Server struct {
	Log *slog.Logger
	TLS *tls.Config // nil: plaintext only

	// The address in metadata. A TLS server name takes precedence over Host. The defaults are those of the connection.
	Host string
	Port int

	MaxFrameBytes int                    // of a Produce request
	Open          func(net.Conn) Session // for an accepted connection
	Draining      <-chan struct{}        // closes each connection after its current request
	OnPanic       func()

	lastTopics lastTopics

	// running counts the connections.
	running sync.WaitGroup
}

// Serve accepts connections until ln is closed. Call it once.
func (s *Server) Serve(ln net.Listener) error {
	for {
		accepted, err := ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		s.running.Go(func() { s.serve(s.Open(accepted)) })
	}
}

// Wait returns when all connections have ended, or with ctx's error. Call it after Serve has returned.
func (s *Server) Wait(ctx context.Context) error {
	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Server) serve(session Session) {
	c := &conn{server: s, session: session, stream: session}
	defer c.close()
	defer func() {
		if p := recover(); p != nil {
			s.OnPanic()
			s.Log.Error("panic in a Kafka request", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
		}
	}()
	err := c.run()
	if _, network := errors.AsType[net.Error](err); err != nil && !network && !errors.Is(err, io.EOF) {
		s.Log.Info("closing a Kafka connection", "client", session.Peer().Text, "client_id", c.from.ID, "reason", err)
	}
}
