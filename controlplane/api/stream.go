package control

import (
	"errors"
	"io"
	"net/http"
	"time"
)

// maxStreamTime is how long a client may take to read a streamed response, whose memory is held until then.
const maxStreamTime = 2 * time.Minute

var errReaderTooSlow = errors.New("the client has not read the response in time")

// stream is a body that is generated while the client reads it. All that can fail must precede it, because the status is sent first.
type stream struct {
	size  int
	write func(io.Writer) error
	done  func() // is called when write has returned; optional
}

// bodyStreamer is the ResponseWriter of a gateway, whose Write would keep the whole body in memory. It closes the body when the
// response has ended.
type bodyStreamer interface {
	StreamBody(body io.Reader, size int)
}

// send returns at once if w is a bodyStreamer.
func (s *stream) send(w http.ResponseWriter) {
	body, pipe := io.Pipe()
	go func() {
		if s.done != nil {
			defer s.done()
		}
		timeout := time.AfterFunc(maxStreamTime, func() { pipe.CloseWithError(errReaderTooSlow) })
		defer timeout.Stop()
		pipe.CloseWithError(s.write(pipe))
	}()
	if streamer, ok := w.(bodyStreamer); ok {
		streamer.StreamBody(body, s.size)
		return
	}
	defer body.Close()
	_, _ = io.Copy(w, body) // fails only if the client has gone
}
