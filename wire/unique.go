package wire

// DedupUntil says how long the newest job with a push's transaction id makes that push a duplicate. The zero value means the
// queue's whole deduplication window, which also bounds the others.
type DedupUntil string

const (
	DedupUntilStarted  DedupUntil = "started"  // until any consumer group has received or cancelled the job
	DedupUntilFinished DedupUntil = "finished" // until every group has completed, cancelled or dead-lettered it
)

// dedupUntil consumes the option of the item with the given index.
func (s *scanner) dedupUntil(index int) (DedupUntil, error) {
	text, null, err := s.optionalText("dedupUntil")
	until := DedupUntil(text)
	if err == nil && !null && until != DedupUntilStarted && until != DedupUntilFinished {
		return "", bad("dedupUntil of item %d must be started or finished", index)
	}
	return until, err
}

// checkDedupUntil refuses the option on a complete item that has no id.
func (p *pushScanner) checkDedupUntil() error {
	if p.it.DedupUntil != "" && p.it.TransactionID == nil {
		return bad("dedupUntil of item %d needs a transactionId", p.index)
	}
	return nil
}
