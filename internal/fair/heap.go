package fair

import "container/heap"

// Heap is a priority queue whose items record their own position, so that any of them can be moved or removed in O(log n).
// Use NewHeap. Not safe for concurrent use.
type Heap[T any] struct{ h heapItems[T] }

// NewHeap returns an empty heap. position returns the field of an item that the heap owns, which is 0 outside the heap.
func NewHeap[T any](before func(a, b *T) bool, position func(*T) *int) Heap[T] {
	return Heap[T]{heapItems[T]{before: before, position: position}}
}

// First returns the item that is before all others, or nil.
func (h *Heap[T]) First() *T {
	if len(h.h.items) == 0 {
		return nil
	}
	return h.h.items[0]
}

// Set adds an item, or moves it after a change.
func (h *Heap[T]) Set(item *T) {
	if at := *h.h.position(item); at > 0 {
		heap.Fix(&h.h, at-1)
	} else {
		heap.Push(&h.h, item)
	}
}

// Remove takes an item out, if the heap has it.
func (h *Heap[T]) Remove(item *T) {
	if at := *h.h.position(item); at > 0 {
		heap.Remove(&h.h, at-1)
	}
}

// heapItems implements heap.Interface.
type heapItems[T any] struct {
	items    []*T
	before   func(a, b *T) bool
	position func(*T) *int
}

func (h *heapItems[T]) Len() int           { return len(h.items) }
func (h *heapItems[T]) Less(i, j int) bool { return h.before(h.items[i], h.items[j]) }

func (h *heapItems[T]) Swap(i, j int) {
	h.items[i], h.items[j] = h.items[j], h.items[i]
	*h.position(h.items[i]), *h.position(h.items[j]) = i+1, j+1
}

func (h *heapItems[T]) Push(item any) {
	h.items = append(h.items, item.(*T))
	*h.position(item.(*T)) = len(h.items)
}

func (h *heapItems[T]) Pop() any {
	last := len(h.items) - 1
	item := h.items[last]
	h.items[last], h.items = nil, h.items[:last]
	*h.position(item) = 0
	return item
}
