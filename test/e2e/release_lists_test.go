//go:build compat

package e2e

import (
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
)

func TestListsForComparisonsWorkOnTheLastRelease(t *testing.T) {
	c := startRelease(t, lastRelease(t).server(), testkit.ScratchDir(t)).newCluster(t, `{}`)
	sdk := c.sdk(t, c.full)
	if _, err := sdk.Configure(t.Context(), "q", client.QueueOptions{RetryLimit: new(7)}); err != nil {
		t.Fatal(err)
	}
	if _, err := sdk.PutSchedule(t.Context(), "s", client.ScheduleConfig{Queue: "q", Cron: "@yearly", Payload: 1}); err != nil {
		t.Fatal(err)
	}
	if all, err := sdk.AllQueueOptions(t.Context()); err != nil || len(all) != 1 || all["q"].RetryLimit != 7 {
		t.Errorf("got the queues %+v, %v", all, err)
	}
	if page, _, err := sdk.ListSchedulesWithPayloads(t.Context(), "", 0); err != nil || len(page) != 1 || page[0].Name != "s" {
		t.Errorf("got the schedules %+v, %v", page, err)
	}
}
