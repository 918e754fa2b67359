package login

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/wire"
)

// Both take an action, a client and an email address, and return how long the caller must wait.
const (
	sqlAttemptDelay = `SELECT queengate.attempt_delay($1, $2, $3)`
	sqlCountAttempt = `SELECT queengate.count_attempt($1, $2, $3)`
)

// client names the caller for throttling. An IPv6 customer has a whole /64.
func (c *call) client() string {
	addr := c.clientAddr()
	if addr.Is6() {
		return netip.PrefixFrom(addr, 64).Masked().String()
	}
	return addr.String()
}

// throttleName gives all spellings of an address one counter.
func throttleName(email string) string {
	if parsed, err := parse.Email(email); err == nil {
		return parsed
	}
	return email
}

func (c *call) throttle(sql, action, email string) error {
	delay, err := value[time.Duration](c.ctx, c.db, sql, action, c.client(), throttleName(email))
	if err != nil || delay == 0 {
		return err
	}
	e := &wire.Error{Code: wire.RateLimited, RetryAfter: delay}
	e.Detail = fmt.Sprintf("too many attempts; try again in %d s", e.RetryAfterSeconds())
	return e
}

// attempt runs a credential check under the login throttle and the hashing limit. An error from check counts as a failed
// attempt. Only a complete check, one of every factor, clears earlier failures: otherwise a known password would allow
// unlimited guesses of the TOTP code.
func (c *call) attempt(email string, check func() (complete bool, err error)) error {
	// Blocked callers stay out of the queue. The others are counted when their turn comes, so that many correct logins at
	// once do not block each other.
	if err := c.throttle(sqlAttemptDelay, "login", email); err != nil {
		return err
	}
	return c.hasher.do(c.ctx, func() error {
		if err := c.throttle(sqlCountAttempt, "login", email); err != nil {
			return err
		}
		complete, err := check()
		if err != nil {
			return err
		}
		return c.db.exec(c.ctx, `SELECT queengate.refund_attempt($1, $2, $3)`, c.client(), throttleName(email), complete)
	})
}
