import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import org.apache.pulsar.client.api.PulsarClient;

/**
 * The stock Java client's rows of the payload test. `tests/python/suites/payload_filters.py` describes the output.
 *
 * <p>Usage: Payloads URL TOPIC-PREFIX DIRECTORY [ROW...], where the directory has the sample orders.
 */
public class Payloads {
    private static final int CONCURRENT_ROWS = 8;
    private static final PrintStream OUTPUT =
            new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);
    static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) throws Exception {
        List<Row<?>> rows = Stream.of(RecordRows.all(), ProtobufRows.all(Path.of(arguments[2])), KeyValueRows.all(),
                PrimitiveRows.all()).flatMap(List::stream)
                .filter(row -> arguments.length == 3 || List.of(arguments).contains(row.name)).toList();
        ExecutorService threads = Executors.newFixedThreadPool(CONCURRENT_ROWS);
        try (PulsarClient client = PulsarClient.builder().serviceUrl(arguments[0]).build()) {
            List<Callable<Void>> tasks = rows.stream().<Callable<Void>>map(row -> () -> {
                OUTPUT.println(JSON.writeValueAsString(report(row, client, arguments[1] + row.name)));
                return null;
            }).toList();
            for (var task : threads.invokeAll(tasks)) {
                task.get();
            }
        } finally {
            threads.shutdownNow();
        }
    }

    private static Map<String, Object> report(Row<?> row, PulsarClient client, String topic) {
        try {
            return row.run(client, topic);
        } catch (Exception error) {
            error.printStackTrace();
            return Map.of("topic", topic, "error", error.toString());
        }
    }
}
