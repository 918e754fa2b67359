package netconn

import (
	"errors"
	"log/slog"
	"net"
	"syscall"
	"time"
)

// RetryListener retries temporary errors of Accept, such as a lack of file descriptors, on which fasthttp would stop serving.
type RetryListener struct {
	net.Listener
	Log *slog.Logger
}

// Accept implements net.Listener. While it retries, it notices Close within a second.
func (l RetryListener) Accept() (net.Conn, error) {
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		c, err := l.Listener.Accept()
		if !isTemporary(err) {
			return c, err
		}
		l.Log.Warn("cannot accept a connection; will retry", "err", err, "pause_ms", pause.Milliseconds())
		time.Sleep(pause)
	}
}

func isTemporary(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ECONNABORTED) ||
		errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}
