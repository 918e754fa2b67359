// Package demand records what clusters ask of their limits, charts it, and replays it against a changed plan.
//
// The demand on a limit is the admitted requests plus those that this limit refused. A request that was refused for
// another reason took nothing from it, so each limit can be replayed on its own. hidden.go adds what refused pushes would
// have caused.
package demand

import (
	"encoding/binary"
	"errors"
	"time"
)

// Window is how far back demand is kept and replayed.
const Window = 24 * time.Hour

const (
	hourSeconds = 3600
	secondParts = 8 // bits of sample.parts
)

// sample is one second of a series, in one word for speed: 32 bits of amount, 24 of requests and 8 of parts.
type sample uint64

func (s sample) amount() int64   { return int64(s >> 32) }
func (s sample) requests() int64 { return int64(uint32(s) >> 8) }

// parts has a bit for each eighth of the second with demand, to tell a burst from a steady flow.
func (s sample) parts() uint8 { return uint8(s) }

func (s *sample) add(requests, amount uint64, parts uint8) {
	*s = (*s + sample(amount<<32|requests<<8)) | sample(parts)
}

var errCorrupt = errors.New("stored demand is corrupt")

// appendSeries encodes consecutive samples, which begin at second first of their hour. Each run of non-empty samples is
// its first second and its length as uint16, then per sample a byte of parts and two uvarints.
func appendSeries(dst []byte, first int, samples []sample) []byte {
	for i := 0; i < len(samples); i++ {
		if samples[i] == 0 {
			continue
		}
		start, header := i, len(dst)
		dst = append(binary.LittleEndian.AppendUint16(dst, uint16(first+i)), 0, 0)
		for ; i < len(samples) && samples[i] != 0; i++ {
			s := samples[i]
			dst = binary.AppendUvarint(binary.AppendUvarint(append(dst, s.parts()), uint64(s.requests())), uint64(s.amount()))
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
		data = data[4:]
		for run := s[first : first+length]; len(run) > 0; {
			if n := mergeSmall(run, data); n > 0 {
				run, data = run[n:], data[3*n:]
				continue
			}
			if len(data) == 0 {
				return errCorrupt
			}
			requests, n := binary.Uvarint(data[1:])
			amount, m := binary.Uvarint(data[1+max(n, 0):])
			if n <= 0 || m <= 0 {
				return errCorrupt
			}
			run[0].add(requests, amount, data[0])
			run, data = run[1:], data[1+n+m:]
		}
	}
	if len(data) > 0 {
		return errCorrupt
	}
	return nil
}

// mergeSmall is the fast path of merge. It adds the leading samples whose numbers take one byte each, and returns how many.
func mergeSmall(run []sample, data []byte) (n int) {
	for ; n < len(run) && len(data) > 3; n, data = n+1, data[3:] {
		word := binary.LittleEndian.Uint32(data)
		if word&0x808000 != 0 {
			break
		}
		run[n].add(uint64(word>>8&0xff), uint64(word>>16&0xff), uint8(word))
	}
	return n
}
