package dbwork

// PushTimedOut is the error detail of a push that hit statement_timeout or lock_timeout. It tells that error from an outage,
// which has the same code.
const PushTimedOut = "the database hit its statement or lock time limit; retry the push"
