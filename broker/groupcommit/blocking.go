package groupcommit

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// startBlockingCallLocked schedules a blocking call, or a page of a search, for the write queue's undecided batch.
func (f *Committer) startBlockingCallLocked(wq *writeQueue) {
	wq.state = queueInFlight
	tenant := wq.part.Tenant
	if f.blocked[tenant] = append(f.blocked[tenant], wq); len(f.blocked[tenant]) > maxTenantBlockingCalls {
		return
	}
	f.blocking.queue.Push(tenant, wq)
	if f.blocking.active < f.blocking.limit {
		f.blocking.active++
		f.workers.Go(f.blockingCallLoop)
	}
}

// blockingCallLoop makes blocking calls until no write queue needs one.
func (f *Committer) blockingCallLoop() {
	w := &worker{f: f, index: -1}
	f.mu.Lock()
	defer f.mu.Unlock()
	for wq := f.blocking.next(); wq != nil; wq = f.blocking.next() {
		tenant := wq.part.Tenant
		f.cache.attach(wq)
		wq.takeLocked(0, true)
		bt, _ := wq.detachBatchLocked()
		if bt.unverified {
			f.mu.Unlock()
			f.searchPage(bt)
			f.mu.Lock()
			wq.retry = bt
			f.scheduleLocked(wq, time.Time{})
		} else {
			bt.skips, bt.alone = 0, false
			f.stats.Solos++
			f.mu.Unlock()
			w.batches = append(w.batches, bt)
			w.flush()
			f.mu.Lock()
		}
		f.endBlockingCallLocked(tenant, wq)
	}
	f.blocking.active--
}

// endBlockingCallLocked schedules the tenant's next blocking call in place of that of wq.
func (f *Committer) endBlockingCallLocked(tenant uuid.UUID, wq *writeQueue) {
	i := slices.Index(f.blocked[tenant], wq)
	rest := slices.Delete(f.blocked[tenant], i, i+1)
	f.blocked[tenant] = rest
	if len(rest) == 0 {
		delete(f.blocked, tenant)
	} else if len(rest) >= maxTenantBlockingCalls {
		f.blocking.queue.Push(tenant, rest[maxTenantBlockingCalls-1])
	}
}
