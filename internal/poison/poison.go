// Package poison overwrites reusable memory when it is released, in builds with the race detector. Code that keeps a reference
// then reads Marker or causes a race report, where in production it would occasionally read another tenant's data. In other
// builds the functions do nothing.
package poison

import (
	"bufio"
	"io"
)

// Marker is the byte that released memory is filled with.
const Marker = '~'

// Bytes fills the slices with Marker. It leaves their spare capacity alone.
func Bytes(released ...[]byte) {
	if Enabled {
		for _, b := range released {
			fill(b)
		}
	}
}

// Values zeroes a slice of any other type.
func Values[T any](released []T) {
	if Enabled {
		clear(released)
	}
}

// Reader overwrites the buffer of r, into which Peek points. r must have no unread data, and continues to read from source.
func Reader(r *bufio.Reader, source io.Reader) {
	if Enabled {
		r.Reset(markers{})
		_, _ = r.Peek(r.Size()) // markers cannot fail
		r.Reset(source)
	}
}

type markers struct{}

func (markers) Read(b []byte) (int, error) {
	fill(b)
	return len(b), nil
}

// fill copies ranges, which the race detector checks much faster than single bytes.
func fill(b []byte) {
	for done := copy(b, []byte{Marker}); done < len(b); {
		done += copy(b[done:], b[:done])
	}
}
