package httpkit

import (
	"fmt"
	"log/slog"
)

// StatusClientClosed is logged for a client that disconnected. It is never sent.
const StatusClientClosed = 499

// ServerLog is a fasthttp.Logger. It logs at debug level, because broken connections need no action.
type ServerLog struct{ Log *slog.Logger }

// Printf implements fasthttp.Logger.
func (l ServerLog) Printf(format string, args ...any) {
	l.Log.Debug("http server", "text", fmt.Sprintf(format, args...))
}
