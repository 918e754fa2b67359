package client

import "testing"

func TestAllQueueOptionsReadsEveryPage(t *testing.T) {
	t.Parallel()
	c, _ := start(t, script(t,
		answer{status: 200, body: `{"queues":[{"name":"a","options":{"leaseTime":1}}],"nextAfter":"a"}`},
		answer{status: 200, body: `{"queues":[{"name":"b","options":{"leaseTime":2}}],"nextAfter":null}`},
	))
	all, err := c.AllQueueOptions(t.Context())
	if err != nil || len(all) != 2 || all["a"].LeaseTime != 1 || all["b"].LeaseTime != 2 {
		t.Errorf("got %+v, %v", all, err)
	}
}
