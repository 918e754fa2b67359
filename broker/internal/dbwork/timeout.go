package dbwork

import "errors"

// ErrPushTimedOut is wrapped by the error of a push that hit statement_timeout or lock_timeout. It distinguishes that error from
// an outage, which has the same code.
var ErrPushTimedOut = errors.New("push timed out")
