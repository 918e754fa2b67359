package pg

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestACancelRequestToAFailedHostDoesNotReplaceTheSession(t *testing.T) {
	t.Parallel()
	config := pgconn.Config{DialFunc: func(context.Context, string, string) (net.Conn, error) {
		conn, _ := net.Pipe()
		return conn, nil
	}}
	new(fence).trackConns(&config)
	var conns []net.Conn
	for _, host := range []string{"failed", "next", "failed"} {
		conn, err := config.DialFunc(t.Context(), "tcp", host)
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
	}
	session := conns[1].(*trackedConn)
	session.markEstablished()
	session.cut()
	if _, err := config.DialFunc(t.Context(), "tcp", "next"); !errors.Is(err, errCut) {
		t.Errorf("the cancel request of a session that was cut: %v, want %v", err, errCut)
	}
}
