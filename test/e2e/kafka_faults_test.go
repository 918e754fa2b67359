//go:build system

package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/internal/testkit/stack"
	"github.com/queengate/queengate/migrations"
)

// faultTime is the length of an outage: longer than the clients' heartbeat interval.
const faultTime = 4 * time.Second

// kafkaPrograms returns the directory into which make test/clients has installed test/clients/kafka.
func kafkaPrograms(t *testing.T) string {
	return testkit.Installed(t, "../../bin/kafka-clients")
}

// javaCommand returns the command line of a class among the installed programs.
func javaCommand(dir, class string, args ...string) []string {
	return slices.Concat([]string{"java"}, launch.SmallJVM, []string{"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", dir + ":" + dir + "/*", class}, args)
}

// TestKafkaClients takes real clients, on default settings plus a login, through the same faults at the same time. Each has a
// cluster of its own, and a program that works as a pipe: it writes the lines of its input to the topic t, and prints what the
// group g reads from there. No program sends a record again after an error.
func TestKafkaClients(t *testing.T) {
	t.Parallel()
	dir := kafkaPrograms(t)
	s := &twoCells{dir: t.TempDir()}
	s.system = start(t, stack.Options{Dir: s.dir, Args: []string{"--kafka", "127.0.0.1:0"}})
	dsn := pgtest.DSN(t, migrations.Broker)
	url, broker := s.startBroker(t, "second", dsn)
	s.asOperator(t).want(201, "POST /cells", m{"slug": "second", "base_url": url, "class": "dedicated"})

	pipes := s.startKafkaPipes(t)
	console := s.newKafkaPipe(t, "console")
	tools := newKafkaTools(console.kafkaCluster, dir)
	tools.createTopic()
	// The one setting of the test: by default, this tool tries four times, for 1.5 seconds each.
	console.input = console.start(tools.command("ConsoleProducer", "--producer.config", "--topic", "t", "--message-send-max-retries", "100"))
	stopConsumer := console.start(tools.command("consumer.ConsoleConsumer", "--consumer.config", "--topic", "t", "--group", "g", "--from-beginning"))
	pipes = append(pipes, console)
	pipes.write(5)
	pipes.await(t, "the start")

	for _, p := range pipes {
		p.replayFor("http")
	}
	time.Sleep(2 * time.Second) // so that consumers get a batch that has only the replay
	pipes.write(1)
	pipes.await(t, "a replay for another group")
	for _, p := range pipes {
		output := "\n" + p.output.String()
		if strings.Count(output, "line-0\n") != 1 || strings.Contains(output, "\nnull\n") {
			t.Errorf("%s has read the replay or its placeholder:%s", p.name, output)
		}
	}

	broker.Kill()
	pipes.writeFor(faultTime)
	stack.StartServers(t, broker)
	pipes.await(t, "a broker restart")

	config, err := pgx.ParseConfig(dsn)
	noError(t, err)
	allow := "ALTER DATABASE " + pgx.Identifier{config.Database}.Sanitize() + " ALLOW_CONNECTIONS "
	s.exec(t, allow+"false")
	s.exec(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", config.Database)
	pipes.writeFor(faultTime)
	s.exec(t, allow+"true")
	pipes.await(t, "a database outage")

	pipes.limit(`{"max_msgs_per_sec":10,"msgs_burst":10,"max_req_per_sec":10,"req_burst":10}`)
	for range 4 { // each write is more than the burst
		pipes.write(15)
		time.Sleep(time.Second)
	}
	pipes.await(t, "a rate limit")
	pipes.limit("")

	for _, p := range pipes {
		p.move = p.cluster.startMove(m{"cell": "local", "force": true})
	}
	for slices.ContainsFunc(pipes, (*kafkaPipe).moving) {
		pipes.writeFor(time.Second)
	}
	pipes.write(5)
	pipes.await(t, "a move")

	for _, p := range pipes {
		p.wait(t, "the last commit", func() bool { return p.committed("g") == p.offsetAt("t", -1) })
	}
	noError(t, stopConsumer.Close())
	tools.administer(console.offsetAt("t", -1))
}

// kafkajs resets its position by committing a negative offset.
func TestKafkaJSResumesBehindDeletedRecords(t *testing.T) {
	t.Parallel()
	p := startTwoCells(t).newKafkaPipe(t, "kafkajs")
	p.create("t", 1)
	p.fill("t", 0, 3)
	p.wantCode("commit", p.commit("g", "", -1, "t", 1), nil)
	deleted := kafkaCall[*kmsg.DeleteRecordsResponse](p.connect(p.c.full), &kmsg.DeleteRecordsRequest{Version: 2, Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 3}}},
	}}).Topics[0].Partitions[0]
	if deleted.LowWatermark != 3 || p.committed("g") != 1 {
		t.Fatalf("deleted %+v, and the group is at %d", deleted, p.committed("g"))
	}
	p.input = p.start(kafkaClients(t)[p.name])
	kafkaPipes{p}.write(5)
	p.wait(t, "the new records", func() bool { return p.missing() == nil && p.committed("g") == 8 })
}

// kafkaClients returns the command line of each client's program. With REPORT in its environment, a program logs the result of
// each send instead of ending after an error. IDEMPOTENT turns idempotence on where that is not the default.
func kafkaClients(t *testing.T) map[string][]string {
	dir := kafkaPrograms(t)
	return map[string][]string{
		"java":            javaCommand(dir, "JavaClient"),
		"spring":          javaCommand(dir, "SpringClient"),
		"kafka-python":    {"env", "PYTHONPATH=" + filepath.Join(dir, "python"), "python3", filepath.Join(dir, "python_client.py")},
		"librdkafka":      {"/usr/bin/python3", filepath.Join(dir, "librdkafka_client.py")},
		"librdkafka-2.16": {"env", "PYTHONPATH=" + filepath.Join(dir, "python"), "python3", filepath.Join(dir, "librdkafka_client.py")},
		"kafkajs":         {"node", filepath.Join(dir, "node_clients.mjs"), "kafkajs"},
		"platformatic":    {"node", filepath.Join(dir, "node_clients.mjs"), "platformatic"},
		"franz-go":        {filepath.Join(dir, "goclients"), "franz-go"},
		"kafka-go":        {filepath.Join(dir, "goclients"), "kafka-go"},
		"sarama":          {filepath.Join(dir, "goclients"), "sarama"},
		"sarama-2.8":      {filepath.Join(dir, "goclients"), "sarama-2.8"},
	}
}

func (s *twoCells) startKafkaPipes(t *testing.T) (pipes kafkaPipes) {
	for name, command := range kafkaClients(t) {
		p := s.newKafkaPipe(t, name)
		p.input = p.start(command)
		pipes = append(pipes, p)
	}
	return pipes
}

// kafkaPipe is a client's producer and consumer, with the lines that are under way between them.
type kafkaPipe struct {
	*kafkaCluster
	name    string
	cluster *movable
	move    string // the id of the job
	input   io.Writer
	written int
	failed  bool

	output, log lockedText
	ended       chan error
}

type lockedText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lockedText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (s *twoCells) newKafkaPipe(t *testing.T, name string) *kafkaPipe {
	slug := uniqueSlug()
	s.asOperator(t).want(200, "POST /bootstrap", m{"tenant_slug": slug, "cell": "second", "plan": "dedicated-s"})
	c := s.open(t, slug)
	p := &kafkaPipe{kafkaCluster: newKafkaCluster(t, c.cluster), name: name, cluster: c, ended: make(chan error, 2)}
	p.ctx = t.Context() // each wait has its own limit
	return p
}

// process is the input of a program. Close interrupts the program.
type process struct {
	io.Writer
	cmd *exec.Cmd
}

func (p process) Close() error { return p.cmd.Process.Signal(os.Interrupt) }

func (p *kafkaPipe) start(command []string) process {
	cmd := p.command(command...)
	cmd.Stdout, cmd.Stderr = &p.output, &p.log
	input, err := cmd.StdinPipe()
	p.ok(err)
	p.ok(cmd.Start())
	var waiting sync.WaitGroup
	waiting.Go(func() { p.ended <- cmd.Wait() })
	p.Cleanup(waiting.Wait)
	return process{input, cmd}
}

// missing returns the lines that the consumer has not printed. It may print one twice, and between log lines.
func (p *kafkaPipe) missing() (lines []int) {
	output := p.output.String()
	for n := range p.written {
		if !strings.Contains(output, fmt.Sprintf("line-%d\n", n)) {
			lines = append(lines, n)
		}
	}
	return lines
}

// wait fails the test, and leaves the pipe out from then on, if its program ends or done does not become true.
func (p *kafkaPipe) wait(t *testing.T, what string, done func() bool) {
	t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	testkit.Eventually(t, 3*time.Minute, what, func() bool {
		if p.failed || done() && len(p.ended) == 0 {
			return true
		}
		if p.failed = len(p.ended) > 0 || time.Now().After(deadline); p.failed {
			t.Errorf("%s, %s: %d programs have ended, and the lines %v are missing\n%s\n%s", p.name, what, len(p.ended), p.missing(), &p.log, &p.output)
		}
		return p.failed
	})
}

func (p *kafkaPipe) moving() bool {
	job := p.cluster.operator.get("/moves/" + p.move)
	if job.text("finished_at") == "" {
		return true
	}
	job.has(`{"state":"done"}`)
	return false
}

type kafkaPipes []*kafkaPipe

func (pipes kafkaPipes) write(lines int) {
	for _, p := range pipes {
		for range lines {
			_, _ = fmt.Fprintf(p.input, "line-%d\n", p.written) // await reports a program that has ended
			p.written++
		}
	}
}

// writeFor writes four lines a second.
func (pipes kafkaPipes) writeFor(d time.Duration) {
	const pace = 250 * time.Millisecond
	for range d / pace {
		pipes.write(1)
		time.Sleep(pace)
	}
}

// await waits until all lines have come through.
func (pipes kafkaPipes) await(t *testing.T, fault string) {
	t.Helper()
	began := time.Now()
	for _, p := range pipes {
		p.wait(t, "after "+fault, func() bool { return p.missing() == nil })
	}
	t.Logf("caught up %.0f s after %s", time.Since(began).Seconds(), fault)
}

func (pipes kafkaPipes) limit(overrides string) {
	for _, p := range pipes {
		p.c.override(p.T, overrides)
	}
	pipes[0].c.settle(pipes[0].T)
}
