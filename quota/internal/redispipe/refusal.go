package redispipe

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"
)

var (
	errProtectedMode = fmt.Errorf("%w: Redis runs in protected mode and accepts only loopback clients: give it a password, or set protected-mode no", ErrUnsupported)
	errMaxClients    = errors.New("connection refused by Redis: max number of clients reached; raise maxclients")
)

// dialer opens a plain connection to one of the configured addresses.
type dialer func(context.Context) (net.Conn, error)

func dialers(o redis.Options, addresses ...string) (list []dialer) {
	dial, network := dialerOrDefault(o.Dialer, o.TLSConfig), cmp.Or(o.Network, "tcp")
	for _, address := range addresses {
		list = append(list, func(ctx context.Context) (net.Conn, error) { return dial(ctx, network, address) })
	}
	return list
}

// explainClosed replaces the error of a closed connection with the server's reason, if it gives one. Redis refuses a client
// by sending an error and closing. go-redis takes that error for a missing HELLO command, and reports only the next failure.
func explainClosed(ctx context.Context, err error, servers []dialer) error {
	if !errors.Is(err, syscall.EPIPE) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, io.EOF) {
		return err
	}
	for _, dial := range servers {
		switch reply := firstReply(ctx, dial); {
		case strings.HasPrefix(reply, "-DENIED"):
			return errProtectedMode
		case strings.HasPrefix(reply, "-ERR max number of clients"):
			return errMaxClients
		}
	}
	return err
}

// firstReply returns the start of the first line that a server sends on a new connection, or "".
func firstReply(ctx context.Context, dial dialer) string {
	conn, err := dial(ctx)
	if err != nil {
		return ""
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	// PING makes a working server reply too. One that refuses may have closed already, so errors do not matter.
	_, _ = io.WriteString(conn, "PING\r\n")
	line, _ := bufio.NewReader(conn).ReadSlice('\n')
	return string(line)
}
