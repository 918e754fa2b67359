//go:build system

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/queengate/queengate/internal/testkit"
)

// kafkaTools runs the classes behind Kafka's command-line tools, such as kafka-topics.sh.
type kafkaTools struct {
	*kafkaCluster
	addr, dir, login string
}

func newKafkaTools(k *kafkaCluster, dir string) kafkaTools {
	tools := kafkaTools{kafkaCluster: k, addr: k.c.proc.Credentials.KafkaAddr, dir: dir}
	tools.login = tools.file("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n" +
		`sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="any" password="` + k.c.full + `";`)
	return tools
}

func (k kafkaTools) file(text string) string {
	path := filepath.Join(k.TempDir(), "file")
	k.ok(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// command returns the command line of a tool. loginFlag is its flag for a file of client settings.
func (k kafkaTools) command(class, loginFlag string, args ...string) []string {
	if class != "kafka.admin.ConfigCommand" {
		class = "org.apache.kafka.tools." + class
	}
	return javaCommand(k.dir, class, append([]string{"--bootstrap-server", k.addr, loginFlag, k.login}, args...)...)
}

// want runs an administrative tool, whose output must match a regular expression.
func (k kafkaTools) want(pattern, class string, args ...string) {
	k.Helper()
	if out := k.run("", k.command(class, "--command-config", args...)...); !regexp.MustCompile(pattern).MatchString(out) {
		k.Errorf("%s %v printed:\n%s\nwant %s", class, args, out, pattern)
	}
}

func (k kafkaTools) createTopic() {
	k.want(`Created topic t\.`, "TopicCommand", "--create", "--topic", "t", "--config", "retention.ms=3600000")
}

// administer needs a topic t that the group g has read to its end.
func (k kafkaTools) administer(end int64) {
	const groups, configs = "consumer.group.ConsumerGroupCommand", "kafka.admin.ConfigCommand"
	k.want(`Completed updating`, configs, "--alter", "--topic", "t", "--add-config", "retention.ms=7200000")
	k.want(`retention.ms=7200000`, configs, "--describe", "--topic", "t")
	k.want(`(?s)PartitionCount: 1.*retention.ms=7200000.*Partition: 0\s+Leader: 1`, "TopicCommand", "--describe")

	testkit.Eventually(k, time.Minute, "the consumer to leave", func() bool { return k.describe("g").State == "Empty" })
	const timeout = "--timeout=60000" // the default is too short for a busy machine
	k.want(`g\s+t\s+0\s+2\s`, groups, timeout, "--group", "g", "--topic", "t", "--reset-offsets", "--to-offset", "2", "--execute")
	k.want(fmt.Sprintf(`g\s+t\s+0\s+2\s+%d\s+%d\s`, end, end-2), groups, timeout, "--describe", "--all-groups")

	offsets := k.file(`{"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": -1}]}`)
	k.want(fmt.Sprintf(`t-0\s+low_watermark: %d\n`, end), "DeleteRecordsCommand", "--offset-json-file", offsets)
}
