package pg

// AgeDiskFault moves the last failed write so far into the past that the fault may end without a test of the disk.
func (w *Watch) AgeDiskFault() { w.fence.disk.failedAt.Add(-int64(untestedDiskExpiry)) }
