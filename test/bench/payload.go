package main

import (
	"fmt"
	"math/rand/v2"
	"sync"

	"github.com/queengate/queengate/broker/segment"
	"github.com/queengate/queengate/internal/testkit/benchdata"
)

const payloadBytes = 256

// hexPayloads is the flag -hex.
var hexPayloads bool

// payloads are generated once, so that the load generator only copies. There are more of them than any case has in
// flight, so no segment holds the same payload twice.
var payloads = sync.OnceValue(func() [][]byte {
	all, source := make([][]byte, 16384), rand.NewChaCha8([32]byte{})
	for i := range all {
		if all[i] = benchdata.Order(i, payloadBytes); hexPayloads {
			const format = `,"random":"%x"}`
			random := make([]byte, (payloadBytes-stampEnd-len(format)+len("%x"))/2)
			_, _ = source.Read(random) // never fails
			all[i] = fmt.Appendf(all[i][:stampEnd], format, random)
		}
	}
	return all
})

// payloadOf returns the payload of the message with a serial number. Callers must not modify it.
func payloadOf(serial int64) []byte {
	all := payloads()
	return all[serial%int64(len(all))]
}

func nextPayload() []byte { return payloadOf(messageSerial.Add(1)) }

// compressionRatio is payload bytes divided by stored bytes for a segment of n messages, without transaction ids.
func compressionRatio(n int) float64 {
	frames := make([]segment.Frame, n)
	for i := range frames {
		frames[i].Payload = payloadOf(int64(i))
	}
	return float64(n*payloadBytes) / float64(len(segment.Encode(nil, frames)))
}
