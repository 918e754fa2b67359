package fair

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

func keysOf(m *Map[int, int, int]) (keys []int) {
	for k := range m.OldestFirst {
		keys = append(keys, k)
	}
	return keys
}

func TestMapEvictsTheOldestEntriesOfItsLargestOwners(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		const limit, owners = 12, 4
		m := NewMap[int, int, int](limit, 0)
		var model []int // keys, oldest first; the owner is the key modulo owners
		for range 200 {
			k := rapid.IntRange(0, 40).Draw(t, "key")
			model = slices.DeleteFunc(model, func(other int) bool { return other == k })
			switch op := rapid.IntRange(0, 4).Draw(t, "operation"); {
			case op == 0:
				m.Remove(k)
			case op == 1 && m.Get(k) != nil:
				m.Touch(k)
				model = append(model, k)
			default:
				m.Put(k%owners, k, k, 1)
				model = append(model, k)
			}
			if len(model) > limit {
				held := map[int]int{}
				for _, k := range model {
					held[k%owners]++
				}
				at := slices.IndexFunc(model, func(k int) bool { return m.Get(k) == nil })
				owner := model[at] % owners
				if held[owner] != slices.Max(slices.Collect(maps.Values(held))) || slices.IndexFunc(model, func(k int) bool { return k%owners == owner }) != at {
					t.Fatalf("evicted %d of %v", model[at], model)
				}
				model = slices.Delete(model, at, at+1)
			}
			if got := keysOf(m); !slices.Equal(got, model) || m.Size() != int64(len(model)) {
				t.Fatalf("got %v of size %d, want %v", got, m.Size(), model)
			}
		}
		if m.RemoveIf(func(*int) bool { return true }); len(m.owners) != 0 || m.largest.First() != nil {
			t.Error("an owner without entries is kept")
		}
	})
}

func TestIdleEntriesLeaveAMapToItsBusyOwner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := NewMap[int, int, int](3, time.Minute)
		m.Put(1, 1, 0, 1)
		m.Put(2, 2, 0, 1)
		time.Sleep(time.Minute)
		m.Touch(2)
		for k := 10; k < 15; k++ {
			m.Put(3, k, 0, 1)
		}
		if got := keysOf(m); !slices.Equal(got, []int{2, 13, 14}) {
			t.Errorf("got %v", got)
		}
	})
}

func TestAddDisplacesOnlyAnOwnerThatKeepsAsMuch(t *testing.T) {
	t.Parallel()
	m := NewMap[int, int, int](3, 0)
	var lost []int
	for _, k := range []int{10, 11, 12, 13, 20, 21, 14, 30, 40} {
		if key, full := m.Add(k/10, k, 0); full {
			lost = append(lost, key)
		}
	}
	if !slices.Equal(lost, []int{13, 10, 21, 14, 11, 40}) || m.Len() != 3 {
		t.Errorf("lost %v, kept %v", lost, keysOf(m))
	}
}

// BenchmarkMapPut evicts with every call, among 5,000 owners.
func BenchmarkMapPut(b *testing.B) {
	m := NewMap[int, int, int](100_000, 0)
	k := 0
	for ; k < 100_000; k++ {
		m.Put(k%5000, k, k, 1)
	}
	for ; b.Loop(); k++ {
		m.Put(k%5000, k, k, 1)
	}
}
