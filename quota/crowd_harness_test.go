package quota

import (
	"container/heap"
	"time"
)

// crowd simulates callers that come back when told, in order of time.
type crowd []*caller

type caller struct {
	at       time.Time
	attempts int
	step     func(*caller) // decides, sets at for the next time
	done     bool
}

func (c crowd) Len() int           { return len(c) }
func (c crowd) Less(i, j int) bool { return c[i].at.Before(c[j].at) }
func (c crowd) Swap(i, j int)      { c[i], c[j] = c[j], c[i] }
func (c *crowd) Push(x any)        { *c = append(*c, x.(*caller)) }
func (c *crowd) Pop() any {
	old := *c
	x := old[len(old)-1]
	*c = old[:len(old)-1]
	return x
}

// run plays until nobody is left or the time is up.
func (c *crowd) run(until time.Time) {
	heap.Init(c)
	for c.Len() > 0 && (*c)[0].at.Before(until) {
		next := (*c)[0]
		if next.step(next); next.done {
			heap.Pop(c)
		} else {
			heap.Fix(c, 0)
		}
	}
}
