//go:build system

package e2e

import (
	"os"
	"os/exec"
	"strings"
)

// command returns a program with the cluster's address and key in its environment.
func (k *kafkaCluster) command(command ...string) *exec.Cmd {
	cmd := exec.CommandContext(k.ctx, command[0], command[1:]...)
	cmd.Dir = "testdata/kafka"
	cmd.Env = append(os.Environ(), "KAFKA="+k.c.proc.Credentials.KafkaAddr, "KEY="+k.c.full, "CA_FILE="+k.c.proc.Credentials.CAFile)
	return cmd
}

// run runs such a program, and returns its standard output.
func (k *kafkaCluster) run(input string, command ...string) string {
	k.Helper()
	var stderr strings.Builder
	cmd := k.command(command...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		k.Fatalf("%s: %v\n%s%s", command[0], err, out, &stderr)
	}
	return string(out)
}

func (k *kafkaCluster) kcat(input string, args ...string) string {
	k.Helper()
	return k.run(input, append([]string{
		"kcat", "-b", k.c.proc.Credentials.KafkaAddr, "-X", "security.protocol=SASL_SSL",
		"-X", "ssl.ca.location=" + k.c.proc.Credentials.CAFile,
		"-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=any", "-X", "sasl.password=" + k.c.full,
	}, args...)...)
}

func kafkaWithKcat(k *kafkaCluster) {
	var want string
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		lines := strings.Repeat(codec+":"+strings.Repeat("value ", 20)+"\n", 20)
		k.kcat(lines, "-P", "-t", "t", "-K:", "-z", codec, "-X", "enable.idempotence=true")
		want += lines
	}
	if got := k.kcat("", "-G", "g", "-X", "auto.offset.reset=earliest", "-e", "-K:", "t"); got != want || k.committed("g") != 100 {
		k.Errorf("the group committed %d and read:\n%s", k.committed("g"), got)
	}
}

// kcat uses librdkafka, which commits only after a record.
func kafkaReplaysForOtherGroupsAreNoLag(k *kafkaCluster) {
	wantRead := func(records int, end int64) {
		k.Helper()
		read := strings.Count(k.kcat("", "-G", "g", "-X", "auto.offset.reset=earliest", "-e", "t"), "\n")
		if committed := k.committed("g"); read != records || committed != end {
			k.Errorf("the group read %d records and has the offset %d, want %d and %d", read, committed, records, end)
		}
	}
	k.create("t", 1)
	k.fill("t", 0, 20)
	wantRead(20, 20)
	for range 10 {
		k.replayFor("shipping")
		k.replayFor("billing")
	}
	wantRead(0, 40)
	k.fill("t", 0, 1)
	k.replayFor("shipping")
	if committed := k.committed("g"); committed != 40 {
		k.Errorf("the group has the offset %d before an unread record at 40", committed)
	}
	wantRead(1, 42)
}

// Debian's packages are visible only to Debian's interpreter, which need not be first in PATH.
func kafkaWithPython(k *kafkaCluster) { k.run("", "/usr/bin/python3", "confluent.py") }

func kafkaWithKafkaJS(k *kafkaCluster) {
	k.run("", "node", "kafkajs.mjs")
}
