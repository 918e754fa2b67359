import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The program of TestKafkaClients for the official Java client. Any error ends it. */
public class JavaClient {
    static void require(boolean condition, String what) {
        if (!condition) {
            throw new AssertionError(what);
        }
    }

    static void consume() {
        try (var consumer = new KafkaConsumer<>(Pipe.group(), new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("t"));
            while (true) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(record.value()));
            }
        }
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> Pipe.check(error));
        try (var admin = Admin.create(Pipe.login())) {
            var topic = new NewTopic("t", 1, (short) 3).configs(Map.of("retention.ms", "3600000", "segment.bytes", "1073741824"));
            require(admin.createTopics(List.of(topic)).config("t").get().get("retention.ms").value().equals("3600000"), "the topic's settings");
            var cluster = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
            require(cluster.authorizedOperations().get().contains(AclOperation.CREATE), "the authorized operations");
            require(admin.describeTopics(List.of("t")).allTopicNames().get().get("t").partitions().size() == 1, "the partitions");
        }
        new Thread(JavaClient::consume).start();
        try (var producer = new KafkaProducer<>(Pipe.login(), new StringSerializer(), new StringSerializer())) {
            Pipe.forEachLine(line -> producer.send(new ProducerRecord<>("t", line), (stored, error) -> Pipe.report(line, error)));
        }
    }
}
