package lab

import (
	"encoding/binary"
	"io"
	"math"
	"slices"
)

// A multiplexed connection from a gateway to a broker carries frames: a stream id, a length, and that much data. An empty
// frame closes its stream. Faults that befall a request must find it inside them.
const frameID, frameHeader = 8, 12

// halfClose in place of the length marks a frame without data, which ends one direction of its stream.
const halfClose = math.MaxUint32

func frameSize(b []byte) int {
	length := binary.BigEndian.Uint32(b[frameID:])
	if length == halfClose {
		return frameHeader
	}
	return frameHeader + int(length)
}

// newFrame returns a frame for the same stream as like.
func newFrame(like []byte, data string) []byte {
	return append(binary.BigEndian.AppendUint32(slices.Clone(like[:frameID]), uint32(len(data))), data...)
}

// completeFrames reads the rest of the last frame in piece, so that the link can put its own frames between pieces.
func completeFrames(piece []byte, from io.Reader) ([]byte, error) {
	for at := 0; at < len(piece); {
		end := at + frameHeader
		if end <= len(piece) {
			end = at + frameSize(piece[at:])
		}
		if end <= len(piece) {
			at = end
			continue
		}
		rest := make([]byte, end-len(piece))
		if _, err := io.ReadFull(from, rest); err != nil {
			return piece[:at], err
		}
		piece = append(piece, rest...)
	}
	return piece, nil
}

// disturbFrames applies Answer and Lost to each request in piece, and returns what goes on to the broker.
func (l *Link) disturbFrames(piece []byte, gateway io.Writer, state *connState) (passed []byte) {
	for len(piece) > 0 {
		frame := piece[:frameSize(piece)]
		piece = piece[len(frame):]
		if len(frame) > frameHeader {
			answer, lost := l.befalls(frame[frameHeader:])
			if lost {
				state.doomed.Store(true)
			}
			if answer != "" {
				_, _ = gateway.Write(newFrame(frame, answer)) // if it fails, so does the next read
				frame = newFrame(frame, "")
			}
		}
		passed = append(passed, frame...)
	}
	return passed
}
