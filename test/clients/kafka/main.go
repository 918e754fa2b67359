// Command goclients is the program of TestKafkaClients for sarama, kafka-go and franz-go. It is a module of its own, so that
// Queengate does not depend on them. A failed send or fetch ends it.
package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/twmb/franz-go/pkg/kgo"
	franzplain "github.com/twmb/franz-go/pkg/sasl/plain"
)

var (
	brokers, key = []string{os.Getenv("KAFKA")}, os.Getenv("KEY")
	ctx          = context.Background()
	reports      = os.Getenv("REPORT") != ""
)

func main() {
	log.SetFlags(log.Lshortfile)
	switch os.Args[1] {
	case "franz-go":
		runFranzGo()
	case "kafka-go":
		runKafkaGo()
	case "sarama":
		runSarama(sarama.V2_1_0_0) // the default of older releases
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

// report prints the result of a send if REPORT is set, and otherwise checks it.
func report(line any, err error) {
	switch {
	case !reports:
		check(err)
	case err == nil:
		log.Printf("confirmed <%s>", line)
	default:
		log.Printf("failed <%s> %v", line, err)
	}
}

func forEachLine(send func(string)) {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		send(input.Text())
	}
}

func runFranzGo() {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.SASL(franzplain.Auth{User: "any", Pass: key}.AsMechanism()),
		kgo.AllowAutoTopicCreation(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"))
	check(err)
	go forEachLine(func(line string) {
		client.Produce(ctx, &kgo.Record{Topic: "t", Value: []byte(line)}, func(_ *kgo.Record, err error) { report(line, err) })
	})
	lossy := false // it has read a record that the test is going to lose
	for {
		fetches := client.PollFetches(ctx)
		_, truncated := errors.AsType[*kgo.ErrDataLoss](fetches.Err())
		_, rejoins := errors.AsType[*kgo.ErrGroupSession](fetches.Err())
		if !lossy || !truncated && !rejoins { // the client recovers from both
			check(fetches.Err())
		}
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Println(string(r.Value))
			lossy = lossy || bytes.HasPrefix(r.Value, []byte(`"lost-`))
		})
	}
}

func runKafkaGo() {
	login := plain.Mechanism{Username: "any", Password: key}
	client := &kafka.Client{Addr: kafka.TCP(brokers...), Transport: &kafka.Transport{SASL: login}}
	created, err := client.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{{Topic: "t", NumPartitions: 1, ReplicationFactor: 1}}})
	check(err)
	check(created.Errors["t"])

	writer := &kafka.Writer{Addr: client.Addr, Topic: "t", Transport: &kafka.Transport{SASL: login}}
	if reports { // by default it asks for no response
		writer.RequiredAcks = kafka.RequireAll
	}
	go forEachLine(func(line string) { // a write waits a second for others to join its batch
		go func() { report(line, writer.WriteMessages(ctx, kafka.Message{Value: []byte(line)})) }()
	})

	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, GroupID: "g", Topic: "t", Dialer: &kafka.Dialer{SASLMechanism: login}})
	for {
		m, err := reader.FetchMessage(ctx)
		check(err)
		if m.Offset == 0 { // Client.Fetch sends another kind of request than the reader
			fetched, err := client.Fetch(ctx, &kafka.FetchRequest{Topic: "t", MaxBytes: 1 << 20})
			check(err)
			check(fetched.Error)
			_, err = fetched.Records.ReadRecord()
			check(err)
		}
		fmt.Println(string(m.Value))
		if err := reader.CommitMessages(ctx, m); err != nil {
			log.Print(err) // kafka-go gives a commit five seconds; the reader then joins again and repeats the record
		}
	}
}

func runSarama(version sarama.KafkaVersion) {
	config := sarama.NewConfig()
	config.Version, config.Consumer.Offsets.Initial = version, sarama.OffsetOldest
	config.Net.SASL.Enable, config.Net.SASL.User, config.Net.SASL.Password = true, "any", key

	admin, err := sarama.NewClusterAdmin(brokers, config)
	check(err)
	check(admin.CreateTopic("t", &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}, false))
	check(admin.AlterConfig(sarama.TopicResource, "t", map[string]*string{"retention.ms": new("3600000")}, false))
	check(admin.Close())

	if config.Producer.Return.Successes = reports; os.Getenv("IDEMPOTENT") != "" {
		config.Producer.Idempotent, config.Producer.RequiredAcks, config.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	}
	producer, err := sarama.NewAsyncProducer(brokers, config)
	check(err)
	go func() {
		for {
			select {
			case m := <-producer.Successes():
				report(m.Value, nil)
			case e := <-producer.Errors():
				report(e.Msg.Value, e)
			}
		}
	}()
	go forEachLine(func(line string) {
		producer.Input() <- &sarama.ProducerMessage{Topic: "t", Value: sarama.StringEncoder(line)}
	})

	group, err := sarama.NewConsumerGroup(brokers, "g", config)
	check(err)
	for {
		if err := group.Consume(ctx, []string{"t"}, printer{}); err != nil {
			log.Print(err) // sarama leaves it to the application to join again
		}
	}
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		fmt.Println(string(m.Value))
		session.MarkMessage(m, "")
	}
	return nil
}
