package wire

import "time"

// MaxRetryDelay is the longest that an ack's delayMs or a queue's backoff can postpone a redelivery.
const MaxRetryDelay = 24 * time.Hour

const maxRetryDelayMs = int(MaxRetryDelay / time.Millisecond)

// retryDelay consumes the value of an ack's delayMs, or null.
func (s *scanner) retryDelay() (delay time.Duration, given bool, err error) {
	if k, err := s.peek(); err == nil && k == kindNull {
		return 0, false, s.literal("null")
	}
	ms, err := s.whole("delayMs")
	if err == nil && (ms < 0 || ms > int64(maxRetryDelayMs)) {
		err = bad("delayMs must be 0…%d (one day)", maxRetryDelayMs)
	}
	return time.Duration(ms) * time.Millisecond, true, err
}

// checkRetryDelay refuses a delay on an ack that causes no redelivery.
func checkRetryDelay(status AckStatus, delay time.Duration) error {
	if delay > 0 && status != AckFailed && status != AckRetry {
		return bad("delayMs needs the status failed or retry")
	}
	return nil
}
