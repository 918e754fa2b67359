// The program of TestKafkaClients for kafkajs and @platformatic/kafka. Any error ends it.
import { createInterface } from "node:readline";

const brokers = [process.env.KAFKA];
const login = { username: "any", password: process.env.KEY };

// Each function starts a consumer, and returns a function that sends a value.
const clients = {
  async kafkajs() {
    const { default: kafkajs } = await import("kafkajs");
    const kafka = new kafkajs.Kafka({ brokers, sasl: { mechanism: "plain", ...login } });
    const [admin, producer, consumer] = [kafka.admin(), kafka.producer(), kafka.consumer({ groupId: "g" })];
    await admin.connect();
    await admin.createTopics({ topics: [{ topic: "t" }] });
    await admin.disconnect();
    await producer.connect();
    await consumer.subscribe({ topic: "t", fromBeginning: true });
    await consumer.run({ eachMessage: async ({ message }) => console.log(`${message.value}`) });
    return (value) => producer.send({ topic: "t", messages: [{ value }] });
  },

  async platformatic() {
    const { Admin, Consumer, Producer } = await import("@platformatic/kafka");
    const options = { clientId: "test", bootstrapBrokers: brokers, sasl: { mechanism: "PLAIN", ...login } };
    const [admin, producer, consumer] = [new Admin(options), new Producer(options), new Consumer({ ...options, groupId: "g" })];
    await admin.createTopics({ topics: ["t"] });
    await admin.close();
    const stream = await consumer.consume({ topics: ["t"], mode: "committed", fallbackMode: "earliest" });
    stream.on("data", (message) => console.log(`${message.value}`));
    return (value) => producer.send({ messages: [{ topic: "t", value: Buffer.from(value) }] });
  },
};

const send = await clients[process.argv[2]]();
for await (const line of createInterface({ input: process.stdin })) {
  await send(line);
}
