import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs the script of TestKafkaClients with the official Java client. An exception fails the test. */
public class JavaClient {
    static Map<String, Object> login() {
        return new HashMap<>(Map.of(
            "bootstrap.servers", System.getenv("KAFKA"),
            "security.protocol", "SASL_PLAINTEXT",
            "sasl.mechanism", "PLAIN",
            "sasl.jaas.config", "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"any\" password=\""
                + System.getenv("KEY") + "\";"));
    }

    static void require(boolean condition, String what) {
        if (!condition) {
            throw new AssertionError(what);
        }
    }

    public static void main(String[] args) throws Exception {
        try (var admin = Admin.create(login())) {
            var topic = new NewTopic("t", 1, (short) 3).configs(Map.of("retention.ms", "3600000", "segment.bytes", "1073741824"));
            require(admin.createTopics(List.of(topic)).config("t").get().get("retention.ms").value().equals("3600000"), "the topic's settings");
            var cluster = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
            require(cluster.authorizedOperations().get().contains(AclOperation.CREATE), "the authorized operations");
            require(admin.describeTopics(List.of("t")).allTopicNames().get().get("t").partitions().size() == 1, "the partitions");
        }
        try (var producer = new KafkaProducer<>(login(), new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < 100; i++) {
                producer.send(new ProducerRecord<>("t", "1"));
            }
        }
        var settings = login();
        settings.putAll(Map.of("group.id", "g", "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("t"));
            for (long next = 0; next < 200; ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    require(record.offset() <= next, "no record is skipped");
                    next = Math.max(next, record.offset() + 1);
                }
            }
        }
        try (var admin = Admin.create(login())) {
            var partition = new TopicPartition("t", 0);
            require(admin.listConsumerGroupOffsets("g").partitionsToOffsetAndMetadata().get().get(partition).offset() == 200, "the commit");
            var deleted = admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(100)));
            require(deleted.lowWatermarks().get(partition).get().lowWatermark() == 100, "the deleted records");
        }
    }
}
