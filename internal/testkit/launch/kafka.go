package launch

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// SmallJVM has the flags for a Java program that should start quickly and need not run fast.
var SmallJVM = []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-XX:-UsePerfData"}

// kafkaSettings are those of a single node, and a login. The verbs are the addresses of the broker and the controller, the data
// folder and the password.
const kafkaSettings = `process.roles=broker,controller
node.id=1
listeners=SASL_PLAINTEXT://%[1]s,CONTROLLER://%[2]s
advertised.listeners=SASL_PLAINTEXT://%[1]s
listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.voters=1@%[2]s
log.dirs=%[3]s
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
log.segment.delete.delay.ms=1000
log.cleaner.dedupe.buffer.size=2097152
security.inter.broker.protocol=SASL_PLAINTEXT
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
  username="any" password="%[4]s" user_any="%[4]s";
`

// Kafka starts Apache Kafka on loopback, from the libraries of test/clients/kafka/pom.xml in the folder jars, with its data in
// dir. Its Credentials have KafkaAddr, and in APIKey the password of the user "any".
func Kafka(ctx context.Context, jars, dir string, jvmFlags ...string) (*Process, error) {
	const password = "secret"
	addrs, err := freeAddresses(ctx, 2)
	if err != nil {
		return nil, err
	}
	settings := filepath.Join(dir, "server.properties")
	if err := os.WriteFile(settings, fmt.Appendf(nil, kafkaSettings, addrs[0], addrs[1], filepath.Join(dir, "log"), password), 0o600); err != nil {
		return nil, err
	}
	common := []string{
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "-cp", filepath.Join(jars, "*"),
	}
	format := []string{"kafka.tools.StorageTool", "format", "--cluster-id", strings.Repeat("Q", 22), "--config", settings}
	if out, err := exec.CommandContext(ctx, "java", slices.Concat(SmallJVM, common, format)...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("format Kafka's log: %w\n%s", err, out)
	}
	p, ready, err := beginUntil("Kafka Server started", "Apache Kafka", "java", nil, slices.Concat(jvmFlags, common, []string{"kafka.Kafka", settings}))
	if err != nil {
		return nil, err
	}
	p.Credentials = Credentials{KafkaAddr: addrs[0], APIKey: password}
	if err := p.await(ctx, ready); err != nil {
		return nil, err
	}
	return p, nil
}

func freeAddresses(ctx context.Context, n int) (addrs []string, _ error) {
	for range n {
		ln, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer ln.Close() // only at the end, so that the ports differ
		addrs = append(addrs, ln.Addr().String())
	}
	return addrs, nil
}
