import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONObject;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.zip.CRC32;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Runs many stock producers and consumers for tests/python/suites/rocketmq_cases, and ends with its input.
 *
 * <p>Each input line is a JSON command with a {@code tag}, which its reply repeats. Commands run concurrently. A line
 * with {@code consumer} reports a delivery. The driver is compiled against the newest client, and runs with all of them.
 */
public final class Driver {
    static final int TIMEOUT_MILLIS = 60_000;
    private static final PrintStream OUTPUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    private static final Map<String, Member> MEMBERS = new ConcurrentHashMap<>();

    public static void main(String[] arguments) {
        System.setOut(System.err);
        var threads = Executors.newCachedThreadPool();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        input.lines().forEach(line -> threads.execute(() -> reply(JSON.parseObject(line))));
        Runtime.getRuntime().halt(0);
    }

    private static void reply(JSONObject command) {
        var reply = new JSONObject().fluentPut("tag", command.get("tag"));
        try {
            reply.put("result", run(command));
        } catch (Exception | LinkageError error) {
            error.printStackTrace();
            reply.put("error", error + ", caused by " + error.getCause());
        }
        print(reply);
    }

    private static Object run(JSONObject command) throws Exception {
        String name = command.getString("name");
        return switch (command.getString("verb")) {
            case "send" -> Producers.send(command);
            case "route" -> Producers.of(command).fetchPublishMessageQueues(command.getString("topic")).size();
            case "stop-producers" -> Producers.stop(command.getString("instance"));
            case "decode" -> decode(ByteBuffer.wrap(Base64.getDecoder().decode(command.getString("stored"))));
            case "offsets" -> ((Push) MEMBERS.get(name)).offsets();
            default -> {
                control(name, command);
                yield null;
            }
        };
    }

    private static void control(String name, JSONObject command) throws Exception {
        switch (command.getString("verb")) {
            case "start" -> MEMBERS.put(name, Member.start(command));
            case "stop" -> MEMBERS.remove(name).stop();
            case "disconnect" -> MEMBERS.get(name).disconnect();
            case "release" -> MEMBERS.get(name).released.complete(null);
            case "rewind" -> ((LitePull) MEMBERS.get(name)).rewind();
            default -> throw new IllegalArgumentException("unknown command: " + command);
        }
    }

    /** Decodes a pull response. A body that cannot be decompressed is described as it is stored. */
    private static List<JSONObject> decode(ByteBuffer stored) {
        var messages = new ArrayList<JSONObject>();
        while (stored.hasRemaining()) {
            MessageExt decompressed = MessageDecoder.decode(stored.duplicate(), true, true);
            MessageExt raw = MessageDecoder.decode(stored, true, false);
            messages.add(describe(decompressed == null ? raw : decompressed));
        }
        return messages;
    }

    /** Describes a message without what depends on its position. The tests' own properties are in lower case. */
    static JSONObject describe(MessageExt message) {
        var properties = new TreeMap<>(message.getProperties());
        properties.keySet().removeIf(name -> !name.matches("[a-z].*|WEIR_.*|TAGS|KEYS|UNIQ_KEY"));
        var crc = new CRC32();
        crc.update(message.getBody());
        return new JSONObject().fluentPut("topic", message.getTopic()).fluentPut("properties", properties)
                .fluentPut("crc", crc.getValue()).fluentPut("flag", message.getFlag())
                .fluentPut("attempt", message.getReconsumeTimes());
    }

    static void print(JSONObject line) {
        OUTPUT.println(line.toJSONString());
    }

    /** Clients with the same instance name share their connections and heartbeats. */
    static void configure(ClientConfig client, JSONObject command) {
        client.setNamesrvAddr(command.getString("name_server"));
        client.setInstanceName(command.getString("instance"));
        if (command.getBooleanValue("is_patient")) {
            client.setMqClientApiTimeout(TIMEOUT_MILLIS);
        }
    }
}
