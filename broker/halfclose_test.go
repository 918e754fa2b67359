package broker

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// A gateway ends a poll by closing its sending side. Whenever that meets a push, the message is either in the poll's
// response or goes to the next poll without waiting for a lease.
func TestAHalfClosedPollDeliversOrReleases(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w, _ := observe(t)
	w.one("q", "first")
	w.ack("completed", wire.QueueModeGroup, w.pop("q").Messages...)
	for i := range 40 {
		c := w.dialPoll(longPoll + "&leaseSeconds=600").(*net.TCPConn)
		testkit.Eventually(w.t, testkit.Patience, "parked", func() bool { return w.b.park.Waiting() == 1 })
		next := w.parks("q?batch=1")
		time.AfterFunc(time.Duration(i*i)*5*time.Microsecond, func() { _ = c.CloseWrite() }) // a failure leaves the read below waiting
		txn := fmt.Sprint(i)
		w.one("q", txn)
		if err := c.SetReadDeadline(time.Now().Add(testkit.Patience)); err != nil {
			t.Fatal(err)
		}
		res, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		if res.StatusCode == http.StatusOK {
			var got popped
			if err := json.NewDecoder(res.Body).Decode(&got); err != nil {
				t.Fatal(err)
			}
			w.ack("retry", wire.QueueModeGroup, got.Messages...) // as a gateway without a client does
		}
		_, _ = res.Body.Close(), c.Close()
		got := w.receive(fmt.Sprintf("message %d after status %d", i, res.StatusCode), next)
		w.wantOnly(got, txn)
		w.ack("completed", wire.QueueModeGroup, got.Messages...)
	}
}
