package httpkit

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
)

// StatusClientClosed is logged for a client that disconnected. It is never sent.
const StatusClientClosed = 499

// ServerLog is a fasthttp.Logger. It logs at debug level, because broken connections need no action.
type ServerLog struct{ Log *slog.Logger }

// Printf implements fasthttp.Logger.
func (l ServerLog) Printf(format string, args ...any) {
	args = slices.Clone(args)
	for i, arg := range args {
		if err, ok := arg.(error); ok {
			args[i] = redactedError{err}
		}
	}
	l.Log.Debug("http server", "text", fmt.Sprintf(format, args...))
}

// redactedError ends the text of a fasthttp error at its first quotation mark. Even with SecureErrorLogMessage, fasthttp quotes
// an invalid header or request line, which may hold a key.
type redactedError struct{ error }

func (e redactedError) Error() string {
	text, _, quotes := strings.Cut(e.error.Error(), `"`)
	if quotes {
		text += "(redacted)"
	}
	return text
}

func (e redactedError) Unwrap() error { return e.error }
