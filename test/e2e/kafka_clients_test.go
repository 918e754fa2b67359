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

func kafkaWithKcat(k *kafkaCluster) {
	kcat := func(input string, args ...string) string {
		k.Helper()
		return k.run(input, append([]string{
			"kcat", "-b", k.c.proc.Credentials.KafkaAddr, "-X", "security.protocol=SASL_SSL", "-X", "ssl.ca.location=" + k.c.proc.Credentials.CAFile,
			"-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=any", "-X", "sasl.password=" + k.c.full,
		}, args...)...)
	}
	var want string
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		lines := strings.Repeat(codec+":"+strings.Repeat("value ", 20)+"\n", 20)
		kcat(lines, "-P", "-t", "t", "-K:", "-z", codec, "-X", "enable.idempotence=true")
		want += lines
	}
	if got := kcat("", "-G", "g", "-X", "auto.offset.reset=earliest", "-e", "-K:", "t"); got != want || k.committed("g") != 100 {
		k.Errorf("the group committed %d and read:\n%s", k.committed("g"), got)
	}
}

// Debian's packages are visible only to Debian's interpreter, which need not be first in PATH.
func kafkaWithPython(k *kafkaCluster) { k.run("", "/usr/bin/python3", "confluent.py") }

func kafkaWithKafkaJS(k *kafkaCluster) {
	k.run("", "node", "kafkajs.mjs")
}
