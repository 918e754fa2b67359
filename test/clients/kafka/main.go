// Command goclients runs the script of TestKafkaClients with sarama or kafka-go. It is a module of its own, so that Queengate
// does not depend on them.
package main

import (
	"context"
	"log"
	"os"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/plain"
)

const produced, consumed = 100, 200

var address, key = os.Getenv("KAFKA"), os.Getenv("KEY")

func main() {
	log.SetFlags(log.Lshortfile)
	switch os.Args[1] {
	case "kafka-go":
		runKafkaGo()
	case "sarama":
		runSarama(sarama.DefaultVersion)
	case "sarama-2.8":
		runSarama(sarama.V2_8_0_0)
	default:
		log.Fatalf("unknown client %q", os.Args[1])
	}
}

// check ends the program after an error, with the line of its caller.
func check(err error) {
	if err != nil {
		_ = log.Output(2, err.Error())
		os.Exit(1)
	}
}

func runKafkaGo() {
	ctx, login := context.Background(), plain.Mechanism{Username: "any", Password: key}
	client := &kafka.Client{Addr: kafka.TCP(address), Transport: &kafka.Transport{SASL: login}}
	created, err := client.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{{Topic: "t", NumPartitions: 1, ReplicationFactor: 1}}})
	check(err)
	check(created.Errors["t"])

	transport := &kafka.Transport{SASL: login}
	writer := &kafka.Writer{Addr: client.Addr, Topic: "t", Transport: transport}
	check(writer.WriteMessages(ctx, make([]kafka.Message, produced)...))
	check(writer.Close())
	transport.CloseIdleConnections()

	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{address}, GroupID: "g", Topic: "t", Dialer: &kafka.Dialer{SASLMechanism: login}})
	for offsets := map[int64]bool{}; len(offsets) < consumed; {
		m, err := reader.ReadMessage(ctx)
		check(err)
		offsets[m.Offset] = true
	}
	check(reader.Close())

	fetched, err := client.Fetch(ctx, &kafka.FetchRequest{Topic: "t", MaxBytes: 1 << 20})
	check(err)
	check(fetched.Error)
	_, err = fetched.Records.ReadRecord()
	check(err)
}

func runSarama(version sarama.KafkaVersion) {
	config := sarama.NewConfig()
	config.Version, config.Producer.Return.Successes, config.Consumer.Offsets.Initial = version, true, sarama.OffsetOldest
	config.Net.SASL.Enable, config.Net.SASL.User, config.Net.SASL.Password = true, "any", key
	brokers := []string{address}

	admin, err := sarama.NewClusterAdmin(brokers, config)
	check(err)
	check(admin.CreateTopic("t", &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}, false))
	check(admin.AlterConfig(sarama.TopicResource, "t", map[string]*string{"retention.ms": new("3600000")}, false))
	check(admin.Close())

	producer, err := sarama.NewSyncProducer(brokers, config)
	check(err)
	messages := make([]*sarama.ProducerMessage, produced)
	for i := range messages {
		messages[i] = &sarama.ProducerMessage{Topic: "t", Value: sarama.StringEncoder("1")}
	}
	check(producer.SendMessages(messages))
	check(producer.Close())

	group, err := sarama.NewConsumerGroup(brokers, "g", config)
	check(err)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	for h := (handler{map[int64]bool{}, stop}); ctx.Err() == nil; {
		if err := group.Consume(ctx, []string{"t"}, h); err != nil {
			log.Print(err) // sarama leaves it to the application to join again
		}
	}
	check(group.Close())
}

// handler calls done once it has seen all records.
type handler struct {
	offsets map[int64]bool
	done    func()
}

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		session.MarkMessage(m, "")
		if h.offsets[m.Offset] = true; len(h.offsets) == consumed {
			h.done()
		}
	}
	return nil
}
