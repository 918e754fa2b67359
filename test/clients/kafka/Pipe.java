import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import java.util.function.Consumer;

/** What the Java programs of TestKafkaClients share. */
final class Pipe {
    private Pipe() {}

    static Map<String, Object> login() {
        return new HashMap<>(Map.of(
            "bootstrap.servers", System.getenv("KAFKA"),
            "security.protocol", "SASL_PLAINTEXT",
            "sasl.mechanism", "PLAIN",
            "sasl.jaas.config", "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"any\" password=\""
                + System.getenv("KEY") + "\";"));
    }

    static Map<String, Object> group() {
        var settings = login();
        settings.putAll(Map.of("group.id", "g", "auto.offset.reset", "earliest"));
        return settings;
    }

    static void forEachLine(Consumer<String> send) throws IOException {
        try (var input = new BufferedReader(new InputStreamReader(System.in))) {
            input.lines().forEach(send);
        }
    }

    /** Prints the result of a send if REPORT is set, and otherwise checks it. */
    static void report(String line, Throwable error) {
        if (System.getenv("REPORT") == null) {
            check(error);
        } else {
            System.err.println(error == null ? "confirmed <" + line + ">" : "failed <" + line + "> " + error);
        }
    }

    /** Ends the program after an error, from any thread. */
    static void check(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
