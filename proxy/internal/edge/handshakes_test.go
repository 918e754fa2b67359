package edge

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/queengate/queengate/internal/network/netconn"
)

func TestHandshakesComputeInTurns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := NewAcceptor(slog.New(slog.DiscardHandler), Config{MaxConns: 10_000, HeadTime: time.Hour})
		turns := a.handshakes.Stats().Free
		issued := make(chan struct{})
		config := a.WithHandshakeTurns(&tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			<-issued
			return nil, errors.New("no certificate")
		}})
		connect := func(n int) {
			for range n {
				client, server := net.Pipe()
				t.Cleanup(func() { client.Close() })
				go func() { _ = tls.Server(netconn.WithLazyDeadlines(server), config).Handshake() }()
				go func() {
					_ = tls.Client(neverReads{client, t.Context().Done()}, &tls.Config{ServerName: "localhost"}).Handshake()
				}()
			}
			synctest.Wait()
		}
		want := func(when string, free, waiting int) {
			t.Helper()
			if s := a.handshakes.Stats(); s.Free != free || s.Waiting != waiting {
				t.Errorf("%s: %d turns are free and %d handshakes wait, want %d and %d", when, s.Free, s.Waiting, free, waiting)
			}
		}
		connect(turns + 1)
		want("with more clients than turns", 0, 1)
		<-time.After(2 * maxHandshakeTurn)
		synctest.Wait()
		want("while certificates are slow", turns, 0)
		close(issued)
		connect(3 * turns)
		want("while clients do not read the reply", turns, 0)
	})
}

type neverReads struct {
	net.Conn
	done <-chan struct{}
}

func (c neverReads) Read([]byte) (int, error) {
	<-c.done
	return 0, io.EOF
}
