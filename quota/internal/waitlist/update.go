package waitlist

import (
	"encoding/binary"
	"math"
)

// An update carries one gateway's changes to the others. It is a Usage followed by tickets, each field little-endian and
// in the order of its declaration. A ticket has one amount per rate, and its times are relative to the update's.
// Repeated and Early share the last byte: it is 1 + Early for a repeated request, and otherwise 0.

// HasUpdate reports whether there are changes that other gateways need soon.
func (w *List) HasUpdate() bool { return len(w.unsent) > 0 || w.unsentUsage.Delivered > 0 }

// TakeUpdate encodes the unsent changes, or returns nil if there are none. rates is the number of rates.
func (w *List) TakeUpdate(rates int, now int64) []byte {
	if len(w.unsent) == 0 && w.unsentUsage == (Usage{}) {
		return nil
	}
	le := binary.LittleEndian
	b := make([]byte, 0, usageSize+len(w.unsent)*ticketSize(rates))
	b = le.AppendUint64(le.AppendUint64(b, math.Float64bits(w.unsentUsage.Pushed)), math.Float64bits(w.unsentUsage.Delivered))
	for i := range w.unsent {
		t := &w.unsent[i]
		for _, n := range [...]int64{int64(t.ID), int64(t.Key), t.Arrived, t.From - now, t.To - now, t.Last - now} {
			b = le.AppendUint64(b, uint64(n))
		}
		for _, n := range t.Amounts[:rates] {
			b = le.AppendUint64(b, uint64(n))
		}
		if b = append(le.AppendUint32(b, uint32(t.Rates)), byte(t.Rank), 0); t.Repeated {
			b[len(b)-1] = 1 + t.Early
		}
	}
	w.unsent, w.unsentUsage = nil, Usage{}
	return b
}

const usageSize = 16

func ticketSize(rates int) int { return 8*(6+rates) + 6 }

// ApplyUpdate applies what another gateway's TakeUpdate returned at the time sent. It ignores an incomplete end.
func (w *List) ApplyUpdate(b []byte, rates int, sent, now int64) {
	if len(b) < usageSize {
		return
	}
	next := func() (n uint64) {
		n, b = binary.LittleEndian.Uint64(b), b[8:]
		return n
	}
	if usage := (Usage{math.Float64frombits(next()), math.Float64frombits(next())}); now-sent < usageMemory {
		w.addUsage(usage, sent)
	}
	for len(b) >= ticketSize(rates) {
		t := Ticket{
			ID: next(), Key: next(), Arrived: int64(next()),
			From: sent + int64(next()), To: sent + int64(next()), Last: sent + int64(next()),
		}
		for i := range rates {
			t.Amounts[i] = int64(next())
		}
		t.Rates, t.Rank = RateSet(binary.LittleEndian.Uint32(b)), Rank(b[4])
		t.Repeated, t.Early, b = b[5] != 0, max(b[5], 1)-1, b[6:]
		w.apply(t)
	}
}
