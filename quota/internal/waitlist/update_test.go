package waitlist

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
)

// Gateways of two releases share a stream, so the encoding is fixed.
func TestUpdatesKeepTheirEncoding(t *testing.T) {
	t.Parallel()
	const rates, sent, received = 7, 1000, 5000
	ticket := Ticket{
		ID: 1<<63 + 1, Key: 2, Arrived: 3, From: 900, To: 1500, Last: 1200,
		Amounts: [MaxRates]int64{1, 2, 3, 4, 5, 6, 7}, Rates: 1<<13 | 1, Rank: Returned, Repeated: true,
	}
	w := Open(nil, sent)
	w.Replicated = true
	w.Use(Usage{Pushed: 1.5, Delivered: 2.5}, sent)
	w.Put(ticket)
	var want []byte
	for _, field := range []any{
		[]float64{1.5, 2.5},
		[]uint64{1<<63 + 1, 2},
		[]int64{3, -100, 500, 200, 1, 2, 3, 4, 5, 6, 7},
		uint32(1<<13 | 1), uint8(2), true,
	} {
		want, _ = binary.Append(want, binary.LittleEndian, field)
	}
	if got := w.TakeUpdate(rates, sent); !bytes.Equal(got, want) || w.HasUpdate() {
		t.Fatalf("got %x, want %x and no further update", got, want)
	}

	other := Open(nil, received)
	for n := range len(want) {
		if other.ApplyUpdate(want[:n], rates, received, received); other.Len() != 0 {
			t.Fatalf("the first %d bytes made a ticket", n)
		}
	}
	other = Open(nil, received)
	other.ApplyUpdate(want, rates, received, received)
	ticket.From, ticket.To, ticket.Last = 4900, 5500, 5200
	if !slices.Equal(other.tickets, []Ticket{ticket}) || other.recent != (Usage{1.5, 2.5}) {
		t.Errorf("got %+v and %+v, want %+v", other.tickets, other.recent, ticket)
	}
}

func TestEarlyAttemptsShareTheByteOfRepeated(t *testing.T) {
	t.Parallel()
	ticket := Ticket{ID: 1, Rank: Refused, Repeated: true, Early: impatientAfter}
	w, other := Open(nil, 0), Open(nil, 0)
	w.Replicated = true
	w.Put(ticket)
	update := w.TakeUpdate(1, 0)
	if other.ApplyUpdate(update, 1, 0, 0); !slices.Equal(other.tickets, []Ticket{ticket}) || update[len(update)-1] == 0 {
		t.Errorf("%x decodes to %+v, want %+v and a last byte that is not zero", update, other.tickets, ticket)
	}
}
