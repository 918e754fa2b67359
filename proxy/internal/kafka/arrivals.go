package kafka

import (
	"errors"
	"io"
	"os"
	"time"

	"github.com/queengate/queengate/proxy/internal/capacity"
)

// maxReadAhead is how much a connection reads behind a waiting request. kafka-python's requests have at most 1 MiB by default.
const maxReadAhead = 8 << 20

// markInterval is the precision of arrival times. It bounds the number of marks.
const markInterval = time.Second

// arrivals reads a connection, and estimates when its bytes arrived. A producer sends several requests at once, and the timeout of each
// already runs while the gateway holds those before it.
type arrivals struct {
	input    io.Reader
	read     int64 // all bytes so far
	lastRead int64 // the position at which the last read began; TLS may still hold its bytes
	marks    []mark

	ahead *capacity.Buffer // what waitReading has read; nil once Read has returned all of it
	taken int              // how much of it Read has returned
}

// mark says that the bytes from the previous mark up to the position end arrived after a time.
type mark struct {
	end   int64
	after time.Time
}

func (a *arrivals) Read(p []byte) (n int, err error) {
	if a.buffered() == 0 {
		n, err = a.input.Read(p)
	} else {
		n = copy(p, a.ahead.Bytes[a.taken:])
		a.taken += n
		a.releaseIfEmpty()
	}
	a.lastRead = a.read
	a.read += int64(n)
	return n, err
}

func (a *arrivals) buffered() int {
	if a.ahead == nil {
		return 0
	}
	return len(a.ahead.Bytes) - a.taken
}

func (a *arrivals) releaseIfEmpty() {
	if a.buffered() == 0 {
		a.ahead.Release()
		a.ahead, a.taken = nil, 0
	}
}

// unread returns how many bytes have arrived behind the current request, except those that TLS holds.
func (c *conn) unread() int { return c.arrivals.buffered() + c.session.Unread() }

// waitReading waits for d, and reads the connection meanwhile. Otherwise a full socket would keep requests at their client, where
// their timeouts run unseen. If it cannot go on reading, it returns false at once.
func (c *conn) waitReading(d time.Duration) bool {
	if d <= 0 {
		return true
	}
	until := time.Now().Add(d)
	a := &c.arrivals
	if a.ahead == nil {
		a.ahead = c.session.NewBuffer(capacity.MinBuffer)
	}
	if a.ahead == nil {
		return false
	}
	defer a.releaseIfEmpty()
	buf := a.ahead
	buf.Bytes = append(buf.Bytes[:0], buf.Bytes[a.taken:]...)
	a.taken = 0
	for {
		n, err := c.readIdle(c.session, buf.Bytes[len(buf.Bytes):cap(buf.Bytes)], until)
		buf.Bytes = buf.Bytes[:len(buf.Bytes)+n]
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return !c.gatewayDrains()
		case err != nil:
			c.ending = io.EOF
			return false
		case len(buf.Bytes) >= maxReadAhead || !c.session.MayKeepBody() || !buf.Grow():
			return false
		}
	}
}

// note records the bytes that have arrived while a request was served, which began at start.
func (a *arrivals) note(start time.Time, unread int) {
	end := a.read + int64(unread)
	last := len(a.marks) - 1
	switch {
	case last < 0 || end > a.marks[last].end && start.Sub(a.marks[last].after) >= markInterval:
		a.marks = append(a.marks, mark{end, start})
	default:
		a.marks[last].end = end
	}
}

// waited returns how long the bytes of the last read may have been in the socket.
func (a *arrivals) waited(now time.Time) time.Duration {
	for len(a.marks) > 0 && a.marks[0].end <= a.lastRead {
		a.marks = a.marks[1:]
	}
	if len(a.marks) == 0 {
		return 0
	}
	return now.Sub(a.marks[0].after)
}
