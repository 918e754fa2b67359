// Package demand records what clusters ask of their limits, and replays it against a changed plan.
//
// The demand on a limit is the admitted requests plus those that this limit refused. A request that was refused for
// another reason took nothing from it, so each limit can be replayed on its own.
package demand

import (
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/queengate/queengate/plans"
)

// Window is how far back demand is kept and replayed.
const Window = 24 * time.Hour

const (
	hourSeconds = 3600
	secondParts = 8 // bits of sample.parts
)

// seriesID names a limit whose demand is kept per second.
type seriesID int

const (
	seriesRequests seriesID = iota // the amount is the acks, which are not counted in requests
	seriesMessages
	seriesDelivery
	seriesKVReads
	seriesKVWrites
	seriesParked // the amount is the most polls that waited at once
	seriesCount
)

// seriesNames are the names of the limits, and of their columns.
var seriesNames = [seriesCount]string{
	plans.LimitRequests, plans.LimitMessages, plans.LimitDelivery, plans.LimitKVReads, plans.LimitKVWrites, plans.LimitParked,
}

// sample is one second of a series.
type sample struct {
	requests, amount uint32
	parts            uint8 // a bit for each eighth of the second with demand, to tell a burst from a steady flow
}

func (s *sample) add(requests, amount uint64, parts uint8) {
	s.requests += uint32(requests)
	s.amount = uint32(min(uint64(s.amount)+amount, math.MaxUint32))
	s.parts |= parts
}

var errCorrupt = errors.New("stored demand is corrupt")

// appendSeries encodes consecutive samples, which begin at second first of their hour. Each run of non-empty samples is
// its first second and its length as uint16, then per sample a byte of parts and two uvarints.
func appendSeries(dst []byte, first int, samples []sample) []byte {
	for i := 0; i < len(samples); i++ {
		if samples[i].parts == 0 {
			continue
		}
		start, header := i, len(dst)
		dst = append(binary.LittleEndian.AppendUint16(dst, uint16(first+i)), 0, 0)
		for ; i < len(samples) && samples[i].parts != 0; i++ {
			s := samples[i]
			dst = binary.AppendUvarint(binary.AppendUvarint(append(dst, s.parts), uint64(s.requests)), uint64(s.amount))
		}
		binary.LittleEndian.PutUint16(dst[header+2:], uint16(i-start))
	}
	return dst
}

// series is one hour of samples.
type series [hourSeconds]sample

// merge adds the output of appendSeries.
func (s *series) merge(data []byte) error {
	for len(data) >= 4 {
		first, length := int(binary.LittleEndian.Uint16(data)), int(binary.LittleEndian.Uint16(data[2:]))
		if first+length > hourSeconds {
			return errCorrupt
		}
		run, at := s[first:first+length], 4
		for i := range run {
			if at+2 >= len(data) {
				return errCorrupt
			}
			if data[at+1]|data[at+2] < 0x80 { // the usual case, and several times faster
				run[i].add(uint64(data[at+1]), uint64(data[at+2]), data[at])
				at += 3
				continue
			}
			requests, n := binary.Uvarint(data[at+1:])
			amount, m := binary.Uvarint(data[at+1+max(n, 0):])
			if n <= 0 || m <= 0 {
				return errCorrupt
			}
			run[i].add(requests, amount, data[at])
			at += 1 + n + m
		}
		data = data[at:]
	}
	if len(data) > 0 {
		return errCorrupt
	}
	return nil
}
