package park

import (
	"testing"
	"time"
)

// parkForLeases parks a poll for each number of leases. maxBatch is 0 for an ordered queue.
func parkForLeases(reg *Registry, maxBatch int, leases ...int) (polls []*Waiter) {
	for _, n := range leases {
		p := reg.Join(key, Pin{})
		p.ReadySet().SetShared(maxBatch)
		p.WantLeases(n, 1)
		p.Park(time.Now().Add(time.Hour), func(Wake) {})
		polls = append(polls, p)
	}
	return polls
}

// pushBurst announces n jobs that can run at once.
func pushBurst(reg *Registry, maxBatch int, n int64) {
	if maxBatch > 0 {
		reg.Notify(tenant, key.Queue, 1, n-1, n)
		return
	}
	var pushes []Push
	for i := range n {
		pushes = append(pushes, Push{tenant, key.Queue, i + 1, 0, 1}, Push{tenant, "other", -i, 0, 1})
	}
	reg.NotifyAll(pushes)
}

func wantLeases(t *testing.T, p *Waiter, asked, want int) {
	t.Helper()
	if got := len(p.ReserveLeases(asked)); got != want {
		t.Errorf("got %d of %d leases, want %d", got, asked, want)
	}
}

func TestABurstIsDividedAmongWaitingPolls(t *testing.T) {
	for name, c := range map[string]struct {
		asked, want []int
		left        int
	}{
		"equal":      {[]int{20, 20, 20, 20}, []int{5, 5, 5, 5}, 0},
		"alone":      {[]int{20}, []int{20}, 0},
		"some small": {[]int{20, 1, 3, 20}, []int{8, 1, 3, 8}, 0},
		"all small":  {[]int{4, 4}, []int{4, 4}, 12},
	} {
		for kind, maxBatch := range map[string]int{"ordered": 0, "unordered": 1, "maxBatch above the batch": 10} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				bubble(t, func(t *testing.T, reg *Registry) {
					polls := parkForLeases(reg, maxBatch, c.asked...)
					pushBurst(reg, maxBatch, 20)
					wantLeases(t, polls[0], c.asked[0], c.want[0])
					again := reg.Join(key, Pin{}) // the first worker is back before the others have claimed
					again.WantLeases(20, 1)
					wantLeases(t, again, 20, c.left)
					for i := 1; i < len(polls); i++ {
						wantLeases(t, polls[i], c.asked[i], c.want[i])
					}
				})
			})
		}
	}
}

func TestAPollThatLeavesGivesUpItsPart(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		polls := parkForLeases(reg, 1, 20, 20)
		pushBurst(reg, 1, 20)
		wantLeases(t, polls[0], 20, 10)
		polls[1].Leave()
		wantLeases(t, reg.Join(key, Pin{}), 20, 10)
	})
}

func TestALateReportDoesNotOfferAnotherPollsPart(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		polls := parkForLeases(reg, 1, 20, 20, 20)
		pushBurst(reg, 1, 6)
		report := func(p *Waiter, left int64) {
			wantLeases(t, p, 20, 2)
			o := Outcome{Kind: Shared, Last: 5, Left: left, MaxBatch: 1}
			p.Report([]Outcome{o, o})
		}
		report(polls[1], 2)
		report(polls[0], 4)
		wantLeases(t, polls[0], 20, 0)
		report(polls[2], 0)
		wantLeases(t, polls[0], 20, 1) // in case the higher count was right
	})
}

func TestPollsWaitForAllCommitsOfAPush(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		polls := parkForLeases(reg, 0, 20, 20)
		end := reg.BeginBurst(tenant, key.Queue)
		pushBurst(reg, 0, 2)
		time.AfterFunc(maxBurstWait/2, func() { pushBurst(reg, 0, 20); end() })
		wantLeases(t, polls[0], 20, 10)
		wantLeases(t, polls[1], 20, 10)
	})
}

func TestAStuckPushDelaysPollsOnlyOnce(t *testing.T) {
	bubble(t, func(t *testing.T, reg *Registry) {
		polls, begin := parkForLeases(reg, 0, 20, 20), time.Now()
		defer reg.BeginBurst(tenant, key.Queue)()
		for i, p := range polls {
			pushBurst(reg, 0, int64(i+1))
			wantLeases(t, p, 20, 1)
		}
		if waited := time.Since(begin); waited != maxBurstWait {
			t.Errorf("the polls waited %v, want %v", waited, maxBurstWait)
		}
	})
}
