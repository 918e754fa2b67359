package hint

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/queengate/queengate/broker/groupcommit"
	"github.com/queengate/queengate/broker/mesh"
)

func TestHintsOfOnePartitionAreOne(t *testing.T) {
	t.Parallel()
	r := &recorder{}
	h := NewSender(r)
	tenant := uuid.New()
	for last := range int64(3) {
		h.Pushed(committedAt(tenant, 7, last))
	}
	h.Pushed(committedAt(tenant, 8, 40))
	h.mu.Lock()
	h.send(h.pushed, h.released, h.created, h.changed)
	h.mu.Unlock()
	var got []Pushed
	for _, f := range r.frames {
		if err := Read(f, (*FieldReader).Pushed, func(m Pushed) { got = append(got, m) }); err != nil {
			t.Fatal(err)
		}
	}
	slices.SortFunc(got, func(a, b Pushed) int { return int(a.Partition - b.Partition) })
	want := []Pushed{{tenant, "q", 7, 2, 3}, {tenant, "q", 8, 40, 1}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestTooManyHintsBecomeALookAtTheFeed(t *testing.T) {
	t.Parallel()
	h := NewSender(&recorder{})
	tenant := uuid.New()
	for p := range int64(maxHints + 1) {
		h.Pushed(committedAt(tenant, p, 1))
	}
	if len(h.pushed) != maxHints || !h.changed {
		t.Errorf("%d marks and news %v, want %d and true", len(h.pushed), h.changed, maxHints)
	}
}

// What is read is what was written, and whatever else comes is refused without a panic.
func FuzzHints(f *testing.F) {
	m := Pushed{uuid.New(), "orders", 7, 41, 3}
	r := Released{uuid.New(), "orders", "billing", 7, 40, 41}
	n := Created{uuid.New(), "orders", "late", 9}
	f.Add(m.append(nil))
	f.Add(r.append(r.append(nil)))
	f.Add(n.append(nil))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, payload []byte) {
		again(t, payload, (*FieldReader).Pushed, (*Pushed).append)
		again(t, payload, (*FieldReader).Released, (*Released).append)
		again(t, payload, (*FieldReader).Created, (*Created).append)
	})
}

// again reads a payload, writes what was read, and reads that: both readings must agree.
func again[T comparable](t *testing.T, payload []byte, read func(*FieldReader) T, write func(*T, []byte) []byte) {
	var first, second []T
	if err := Read(payload, read, func(e T) { first = append(first, e) }); err != nil {
		return
	}
	var bytes []byte
	for i := range first {
		bytes = write(&first[i], bytes)
	}
	if err := Read(bytes, read, func(e T) { second = append(second, e) }); err != nil {
		t.Fatalf("%x does not come back: %v", bytes, err)
	}
	if !slices.Equal(first, second) {
		t.Fatalf("%v came back as %v", first, second)
	}
}

// recorder is a mesh with one peer that keeps what it is sent.
type recorder struct {
	frames [][]byte
}

func (r *recorder) Stats() mesh.Stats               { return mesh.Stats{Out: 1} }
func (r *recorder) Broadcast(_ mesh.Kind, p []byte) { r.frames = append(r.frames, p) }

func committedAt(tenant uuid.UUID, partition, last int64) []groupcommit.Committed {
	return []groupcommit.Committed{{Partition: partition, Tenant: tenant, Queue: "q", LastOffset: last, Count: 1}}
}
