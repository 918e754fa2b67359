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

// EnforceRetryDelay makes the request's retryDelay a fixed backoff, by copying it to retryBackoffMs and retryBackoffMaxMs.
// It changes nothing if the request omits retryDelay or names one of those two. A delay above [MaxRetryDelay] is an error.
func (r *ConfigureRequest) EnforceRetryDelay() error {
	value := func(name string) *optionValue { return &r.set[optionIndex([]byte(name))] }
	delay, base, limit := value("retryDelay"), value("retryBackoffMs"), value("retryBackoffMaxMs")
	switch {
	case base.named || limit.named:
	case delay.num > maxRetryDelayMs:
		return bad("retryDelay must be 0…%d (one day)", maxRetryDelayMs)
	default:
		*base, *limit = *delay, *delay
	}
	return nil
}
