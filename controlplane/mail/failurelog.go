package mail

import (
	"log/slog"
	"maps"
	"regexp"
	"sync"
	"time"
)

const logAgainAfter = 15 * time.Minute

var (
	// variableWord matches what differs between failures with one cause: addresses, ports, times and ids.
	variableWord = regexp.MustCompile(`\S*[\d@]\S*`)
	replyCodes   = regexp.MustCompile(` [45]\d\d\b( "?[45]\.\d+\.\d+)?`)
)

// failureLog logs each cause when it is new, and rarely while it lasts.
type failureLog struct {
	log    *slog.Logger
	mu     sync.Mutex
	logged map[string]time.Time // by cause
}

func (l *failureLog) warn(event string, err error) {
	cause := event + replyCodes.FindString(err.Error()) + variableWord.ReplaceAllString(err.Error(), "")
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.logged, func(_ string, at time.Time) bool { return time.Since(at) >= logAgainAfter })
	if _, known := l.logged[cause]; !known {
		l.logged[cause] = time.Now()
		l.log.Warn(event, "err", err)
	}
}
