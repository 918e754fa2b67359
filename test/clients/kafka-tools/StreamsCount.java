import java.io.FileReader;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;

/** Counts the values of the topic words, in total and per day. Its argument is a file of settings. */
public class StreamsCount {
  public static void main(String[] args) throws Exception {
    var settings = new Properties();
    settings.load(new FileReader(args[0]));
    var text = Serdes.String();
    var builder = new StreamsBuilder();
    var words = builder.stream("words", Consumed.with(text, text)).groupBy((key, word) -> word, Grouped.with("by-word", text, text));
    words.count().toStream().mapValues(String::valueOf).to("counts", Produced.with(text, text));
    words.windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofDays(1))).count()
        .toStream((window, count) -> window.key()).mapValues(String::valueOf).to("daily", Produced.with(text, text));
    var streams = new KafkaStreams(builder.build(), settings);
    Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    streams.start();
  }
}
