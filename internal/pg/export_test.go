package pg

import "time"

// AgeDiskFault moves the last failed write so far into the past that the fault may end without a test of the disk.
func (w *Watch) AgeDiskFault() { w.fence.disk.failedAt.Add(-int64(untestedDiskExpiry)) }

// CheckStandbyEvery speeds up the detection of a stalled standby. Call it before the first session opens.
func (w *Watch) CheckStandbyEvery(d time.Duration) { w.fence.standby.interval = d }
