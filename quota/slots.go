package quota

import "container/heap"

// slots are the parked polls of a cluster: a heap by deadline, so that a refusal can name the earliest one. Each
// Admission remembers its place, so it leaves in O(log n) and exactly once. Not safe for concurrent use.
type slots []*Admission

// earliest returns the first deadline among the parked; ok is false when nobody parks.
func (s slots) earliest() (deadline int64, ok bool) {
	if len(s) == 0 {
		return 0, false
	}
	return s[0].deadline, true
}

func (s *slots) park(a *Admission) { heap.Push(s, a) }

// leave removes a and reports whether it was parked.
func (s *slots) leave(a *Admission) bool {
	if a.place < 0 {
		return false
	}
	heap.Remove(s, int(a.place))
	return true
}

func (s slots) Len() int           { return len(s) }
func (s slots) Less(i, j int) bool { return s[i].deadline < s[j].deadline }

func (s slots) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].place, s[j].place = int32(i), int32(j)
}

func (s *slots) Push(x any) {
	a := x.(*Admission)
	a.place = int32(len(*s))
	*s = append(*s, a)
}

func (s *slots) Pop() any {
	last := len(*s) - 1
	a := (*s)[last]
	(*s)[last], a.place = nil, -1
	*s = (*s)[:last]
	return a
}
