package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
)

func TestWorkRefusesBadInput(t *testing.T) {
	t.Parallel()
	c := offlineCLI(t)
	c.env["QUEENCTL_URL"] = "http://" + testkit.FreeAddr(t)
	post := func(flags ...string) []string {
		return append([]string{"work", "q", "--post", c.env["QUEENCTL_URL"]}, flags...)
	}
	for _, bad := range []struct {
		status int
		want   string
		args   []string
	}{
		{exitUsage, "QUEUE is missing", []string{"work", "--", "true"}},
		{exitUsage, "either --post", []string{"work", "q"}},
		{exitUsage, "either --post", post("--", "true")},
		{exitUsage, "put -- before the command", []string{"work", "q", "./job.sh"}},
		{exitUsage, "--header needs --post", []string{"work", "q", "--header", "A: secret", "--", "true"}},
		{exitUsage, "--post must have the form", []string{"work", "q", "--post", "localhost:3000/secret"}},
		{exitUsage, "put credentials in --header", []string{"work", "q", "--post", "http://ann:secret@localhost/"}},
		{exitUsage, "--expect needs --post", []string{"work", "q", "--expect", "204", "--", "true"}},
		{exitUsage, "from 200 to 299", post("--expect", "302")},
		{exitUsage, "from 200 to 299", post("--expect", "2xx")},
		{exitUsage, "not above 0", post("--concurrency", "0")},
		{exitUsage, "at least 1s", post("--lease", "0s")},
		{exitUsage, "has no unit", post("--job-timeout", "30")},
		{exitUsage, "--stop-timeout", post("--stop-timeout", "-1s")},
		{exitUsage, "want all, new or a time", post("--group", "g", "--start", "oldest")},
		{exitUsage, "--group needs --start", post("--group", "g")},
		{exitUsage, "--start needs --group", post("--start", "new")},
		{exitUsage, "must have the form", post("--header", "Bearer secret")},
		{exitUsage, "must have the form", post("--header", "A: secret\r\nB: 2")},
		{exitUsage, "must have the form", post("--header", "Authorization: ")},
		{exitUsage, "X-Queen-Job-Id is set by queenctl", post("--header", "x-queen-job-id: secret")},
		{exitUsage, "A is given twice", post("--header", "A: secret=1", "--header", "A: secret=2")},
		{exitFailure, "line 2: a header must", post("--header", "@"+c.file("A: 1\nsecret\n"))},
		{exitFailure, "contains no header", post("--header", "@"+c.file("\n"))},
		{exitFailure, "no such file", post("--header", "@"+c.file("")+".missing")},
		{exitFailure, "cannot start the command", []string{"work", "q", "--", c.file("not executable")}},
	} {
		if _, stderr, status := c.run(bad.args...); status != bad.status || !strings.Contains(stderr, bad.want) || strings.Contains(stderr, "secret") {
			t.Errorf("%q: status %d, %s; want %d and %q, without the secret", bad.args, status, stderr, bad.status, bad.want)
		}
	}
}

func TestWorkChoosesGroupStartAndPartition(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t)
	w.push("old")
	w.pushItem(client.Item{TransactionID: "other", Partition: "p"})
	work := func(group string, flags ...string) *process {
		return w.workScript("echo $id >> "+group, append(flags, "--group", group)...)
	}
	work("all", "--start", "all", "--partition", "Default")
	work("hour", "--start", "1h", "--partition", "Default")
	work("new", "--start", "new", "--json").awaitOutput(`"msg":"taking jobs"`)
	w.eventually("new jobs", "groups", "list", "jobs")
	w.push("fresh")
	for group, want := range map[string]string{"all": "old\nfresh\n", "hour": "old\nfresh\n", "new": "fresh\n"} {
		if w.awaitFile(group, "fresh"); w.read(group) != want {
			t.Errorf("group %s ran %q, want %q", group, w.read(group), want)
		}
	}
}

func TestWorkKeepsThePositionOfAnExistingGroup(t *testing.T) {
	t.Parallel()
	for _, start := range []string{"all", "new"} {
		w := newWorkTest(t)
		w.push("done")
		w.consume("jobs", "mailer", 1, client.Completed, "")
		w.push("waiting")
		w.workScript("echo $id >> runs", "--group", "mailer", "--start", start)
		if w.awaitFile("runs", "waiting"); w.read("runs") != "waiting\n" {
			t.Errorf("with --start %s, the group ran %q", start, w.read("runs"))
		}
	}
}

func TestWorkRunsEachPartitionInOrder(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t)
	var want strings.Builder
	for i := range 10 {
		for _, partition := range []string{"a", "b", "c"} {
			w.pushItem(client.Item{Partition: partition, TransactionID: fmt.Sprint(i)})
		}
		fmt.Fprintf(&want, "start %d\nend %d\n", i, i)
		if i == 4 {
			want.WriteString("start 4\nend 4\n")
		}
	}
	for range 2 {
		w.workScript(`log=$QUEENCTL_JOB_PARTITION
			echo start $id >> $log; sleep 0.01; echo end $id >> $log
			if [ $id = 4 ] && [ ! -e $log.failed ]; then : > $log.failed; exit 1; fi`, "--concurrency", "4")
	}
	w.awaitFinished(0)
	for _, partition := range []string{"a", "b", "c"} {
		if got := w.read(partition); got != want.String() {
			t.Errorf("partition %s ran:\n%s", partition, got)
		}
	}
}

func TestWorkExitsAfterItsKeyIsRevoked(t *testing.T) {
	t.Parallel()
	w := newWorkTest(t)
	key := decode[struct{ ID, Key string }](w.cli, "keys", "create", w.cluster, "worker", "--scopes", "consume")
	w.eventually("403", "queues", "delete", "other", "--yes", "--key", key.Key) // the gateway knows the key
	p := w.workScript(`echo $id`, "--key", key.Key)
	w.push("first")
	p.awaitOutput("first")
	w.ok("keys", "revoke", w.cluster, key.ID, "--yes")
	w.eventually("401", "queues", "list", "--key", key.Key)
	w.push("ends the open poll")
	p.awaitExit(exitFailure)
	if out := w.read(p.output); !strings.Contains(out, "queenctl: 401") || strings.Contains(out, key.Key) {
		t.Error("want the cause in the output, and not the key")
	}
}
