package kafka

import (
	"io"
	"time"
)

// markInterval is the precision of arrival times. It bounds the number of marks.
const markInterval = time.Second

// arrivals reads a connection, and estimates when its bytes arrived. A producer sends several requests at once, and the timeout of each
// already runs while the gateway holds those before it.
type arrivals struct {
	input    io.Reader
	read     int64 // all bytes so far
	lastRead int64 // the position at which the last read began; TLS may still hold its bytes
	marks    []mark
}

// mark says that the bytes from the previous mark up to the position end arrived after a time.
type mark struct {
	end   int64
	after time.Time
}

func (a *arrivals) Read(p []byte) (int, error) {
	n, err := a.input.Read(p)
	a.lastRead = a.read
	a.read += int64(n)
	return n, err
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
