import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaAdmin;
import org.springframework.kafka.core.KafkaTemplate;

/** The program of TestKafkaClients for Spring for Apache Kafka. A failed send ends it. */
@Configuration(proxyBeanMethods = false)
@EnableKafka
public class SpringClient {
    @Bean
    KafkaAdmin admin() {
        return new KafkaAdmin(Pipe.login());
    }

    @Bean
    NewTopic topic() {
        return TopicBuilder.name("t").config("retention.ms", "3600000").build();
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
        var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(Pipe.group(), new StringDeserializer(), new StringDeserializer()));
        return factory;
    }

    @KafkaListener(topics = "t")
    void print(String value) {
        System.out.println(value);
    }

    public static void main(String[] args) throws Exception {
        try (var context = new AnnotationConfigApplicationContext(SpringClient.class)) {
            var template = new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(Pipe.login(), new StringSerializer(), new StringSerializer()));
            Pipe.forEachLine(line -> template.send("t", line).whenComplete((stored, error) -> Pipe.report(line, error)));
        }
    }
}
