// The program of TestKafkaClients for kafkajs and @platformatic/kafka. Any error ends it.
import { createInterface } from "node:readline";

const brokers = [process.env.KAFKA];
const login = { username: "any", password: process.env.KEY };
const idempotent = "IDEMPOTENT" in process.env;

// Each function starts a consumer, and returns a function that sends values in one call.
const clients = {
  async kafkajs() {
    const { default: kafkajs } = await import("kafkajs");
    const kafka = new kafkajs.Kafka({ brokers, sasl: { mechanism: "plain", ...login } });
    const [admin, producer, consumer] = [kafka.admin(), kafka.producer({ idempotent }), kafka.consumer({ groupId: "g" })];
    await admin.connect();
    await admin.createTopics({ topics: [{ topic: "t" }] });
    await admin.disconnect();
    await producer.connect();
    await consumer.subscribe({ topic: "t", fromBeginning: true });
    await consumer.run({ eachMessage: async ({ message }) => console.log(`${message.value}`) });
    return (values) => producer.send({ topic: "t", messages: values.map((value) => ({ value })) });
  },

  async platformatic() {
    const { Admin, Consumer, Producer } = await import("@platformatic/kafka");
    const options = { clientId: "test", bootstrapBrokers: brokers, sasl: { mechanism: "PLAIN", ...login } };
    const [admin, producer, consumer] = [new Admin(options), new Producer({ ...options, idempotent }), new Consumer({ ...options, groupId: "g" })];
    await admin.createTopics({ topics: ["t"] });
    await admin.close();
    const stream = await consumer.consume({ topics: ["t"], mode: "committed", fallbackMode: "earliest" });
    stream.on("data", (message) => console.log(`${message.value}`));
    return (values) => producer.send({ messages: values.map((value) => ({ topic: "t", value: Buffer.from(value) })) });
  },
};

const send = await clients[process.argv[2]]();
for await (const line of createInterface({ input: process.stdin })) {
  const sent = send(line.split(" "));
  if ("REPORT" in process.env) {
    sent.then(() => console.error(`confirmed <${line}>`), (error) => console.error(`failed <${line}> ${error}`));
  } else {
    await sent;
  }
}
