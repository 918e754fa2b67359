package engine

import (
	"context"
	"net"

	"github.com/valyala/fasthttp/fasthttputil"
)

// memoryListener accepts in-memory connections, which no other process can reach.
type memoryListener struct{ *fasthttputil.InmemoryListener }

func (l memoryListener) dial(context.Context, string, string) (net.Conn, error) {
	conn, err := l.Dial()
	if err != nil {
		return nil, net.ErrClosed // the only cause, and the error that Engine.Client promises
	}
	return conn, nil
}

// plainListener hides the file descriptors of its connections. With them, a waiting pop would start the broker's
// process-wide epoll goroutine, which never ends.
type plainListener struct{ net.Listener }

func (l plainListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return struct{ net.Conn }{conn}, nil
}
