package lease

import (
	"testing"
	"time"
)

func TestContactIsLostOnlyWhileNoWorkerCanReachTheBroker(t *testing.T) {
	t.Parallel()
	const never = -1
	now := time.Now()
	for name, c := range map[string]struct {
		gateway, direct time.Duration // how long ago each was heard
		lost            bool
	}{
		"an idle gateway":                        {time.Second, never, false},
		"two missed announcements":               {maxGatewaySilence, never, false},
		"a stopped gateway":                      {2 * time.Minute, never, true},
		"a gateway that does not return":         {maxOutage, never, false},
		"a direct client that polls rarely":      {2 * time.Minute, 9 * time.Minute, false},
		"a direct client that has gone long ago": {2 * time.Minute, maxOutage, true},
	} {
		var contact Contact
		contact.HeardGateway(now.Add(-time.Hour))
		contact.HeardGateway(now.Add(-c.gateway))
		contact.HeardGateway(now.Add(-time.Hour)) // a slow request
		if c.direct != never {
			contact.HeardDirectClient(now.Add(-c.direct))
		}
		if got := contact.Lost(now); got != c.lost {
			t.Errorf("%s: lost = %t, want %t", name, got, c.lost)
		}
	}
}
