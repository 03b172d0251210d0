import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONArray;
import com.alibaba.fastjson.JSONObject;
import java.nio.charset.StandardCharsets;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.List;
import java.util.ServiceLoader;
import java.util.TreeMap;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import org.apache.commons.lang3.StringUtils;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** A filter without a package. It accepts if the value that {@code do} names is {@code want}, and otherwise fails. */
public class Rocketmq implements MessageFilter {
    private static final Logger LOG = LoggerFactory.getLogger(Rocketmq.class);

    private static boolean isInitialized;
    private static JSONObject kept;

    static {
        // This would show in the compiler's output if it ran there.
        System.out.println("the class initializer ran");
        isInitialized = true;
    }

    @Override
    public boolean match(MessageExt message, FilterContext context) {
        String got = String.valueOf(value(message.getUserProperty("do"), message, context));
        if (!got.equals(message.getProperties().get("want"))) {
            throw new IllegalStateException("got " + got);
        }
        return true;
    }

    /** Is never called, like the test code that many filters contain. */
    public static void main(String[] args) throws MQClientException {
        new org.apache.rocketmq.client.consumer.DefaultMQPushConsumer("group").start();
    }

    private static Object value(String name, MessageExt message, FilterContext context) {
        String text = message.getProperty("text");
        return switch (name) {
            case "message" -> message.getTopic() + " " + message.getTags() + " " + message.getKeys() + " "
                    + message.getMsgId() + " " + message.getQueueId() + " " + message.getQueueOffset() + " "
                    + message.getBornTimestamp() + " " + message.getReconsumeTimes() + " "
                    + message.getDelayTimeLevel() + " " + context.getConsumerGroup();
            case "body" -> message.getBody().length;
            case "computed" -> message.getProperty(text);
            case "constant" -> message.getProperties().getOrDefault(MessageConst.PROPERTY_TAGS, "none");
            case "all" -> new TreeMap<>(message.getProperties()).headMap("do");
            case "to-string" -> message.toString().replaceAll("\\{.*}", "{}");
            case "change" -> FastjsonCalls.attempt(() -> message.getProperties().put("a", "b"));
            case "catch-null" -> catchNull(text);
            case "null" -> text.length();
            case "parse" -> Integer.parseInt(text);
            case "wrap" -> wrap(text);
            case "log" -> log(text);
            case "initialized" -> isInitialized;
            case "services" -> ServiceLoader.load(Runnable.class).iterator().hasNext();
            case "resource" -> Rocketmq.class.getResourceAsStream("/META-INF/MANIFEST.MF");
            case "lang3" -> StringUtils.isBlank(text);
            // These classes have thousands of constants, which must not end up in one start-up function.
            case "large" -> Pattern.matches("\\p{L}+", text) + " " + LocalDate.parse("2024-02-29").getDayOfWeek();
            case "fastjson" -> {
                // Once the filter has the body's bytes, they are no longer read in place.
                String inPlace = FastjsonCalls.describeBody(message);
                String parsed = FastjsonCalls.describe(new String(message.getBody(), StandardCharsets.UTF_8));
                yield inPlace.equals(parsed) ? parsed : "in place: " + inPlace;
            }
            case "kept" -> {
                String earlier = String.valueOf(kept);
                kept = JSON.parseObject(new String(message.getBody(), StandardCharsets.UTF_8));
                yield earlier.equals("null") || earlier.equals(text);
            }
            case "again" -> FastjsonCalls.removeTwice(message);
            default -> throw new IllegalArgumentException(name);
        };
    }

    private static Object catchNull(String text) {
        try {
            return text.length();
        } catch (NullPointerException error) {
            error.printStackTrace();
            return "caught";
        }
    }

    private static Object wrap(String text) {
        try {
            return Long.parseLong(text);
        } catch (NumberFormatException error) {
            throw new IllegalStateException("wrapped", error);
        }
    }

    private static Object log(String text) {
        LOG.debug("hidden {}", text);
        LOG.warn("{} and {}", text, 2, new IllegalStateException("logged"));
        return LOG.getName();
    }
}

/** Makes every supported call of fastjson on one text. The fuzz test also runs this with the real jar. */
final class FastjsonCalls {
    private FastjsonCalls() {
    }

    static String describe(String text) {
        List<String> results = new ArrayList<>();
        results.add(attempt(() -> JSON.toJSONString(JSON.parse(text))));
        results.add(attempt(() -> JSON.parse(text.getBytes(StandardCharsets.UTF_8)) instanceof JSON));
        results.add(attempt(() -> describe(JSON.parseArray(text))));
        results.add(attempt(() -> describe(JSONObject.parseObject(text))));
        return String.join("|", results);
    }

    /** Does the same in the forms that weir's compiler replaces. */
    static String describeBody(MessageExt message) {
        List<String> results = new ArrayList<>();
        results.add(attempt(() -> JSON.toJSONString(JSON.parse(new String(message.getBody())))));
        results.add(attempt(() -> JSON.parse(new String(message.getBody(), StandardCharsets.UTF_8)) instanceof JSON));
        results.add(attempt(() -> describe(JSON.parseArray(new String(message.getBody(), StandardCharsets.UTF_8)))));
        results.add(attempt(() -> {
            String text = new String(message.getBody(), StandardCharsets.UTF_8);
            return describe(JSONObject.parseObject(text));
        }));
        return String.join("|", results);
    }

    /** One call parses one text twice, and each time gives a new object. */
    static String removeTwice(MessageExt message) {
        String text = new String(message.getBody(), StandardCharsets.UTF_8);
        List<Object> removed = new ArrayList<>();
        for (int i = 0; i < 2; i++) {
            removed.add(JSON.parseObject(text).remove("a"));
        }
        return removed.toString();
    }

    static String attempt(Supplier<Object> call) {
        try {
            return String.valueOf(call.get());
        } catch (RuntimeException error) {
            return error.getClass().getSimpleName().replace("Exception", "!");
        }
    }

    private static String describe(JSONObject o) {
        String v = "v";
        return all(o::size, () -> o.get(v).getClass().getSimpleName(), () -> o.getString(v), () -> o.getBoolean(v),
                () -> o.getBooleanValue(v), () -> o.getByte(v), () -> o.getByteValue(v), () -> o.getShort(v),
                () -> o.getShortValue(v), () -> o.getInteger(v), () -> o.getIntValue(v), () -> o.getLong(v),
                () -> o.getLongValue(v), () -> o.getFloat(v), () -> o.getFloatValue(v), () -> o.getDouble(v),
                () -> o.getDoubleValue(v), () -> o.getBigDecimal(v), () -> o.getBigInteger(v),
                () -> o.getJSONObject(v), () -> o.getJSONArray(v));
    }

    private static String describe(JSONArray a) {
        return all(a::size, () -> a.getString(0), () -> a.getBoolean(0), () -> a.getBooleanValue(0),
                () -> a.getByte(0), () -> a.getByteValue(0), () -> a.getShort(0), () -> a.getShortValue(0),
                () -> a.getInteger(0), () -> a.getIntValue(0), () -> a.getLong(0), () -> a.getLongValue(0),
                () -> a.getFloat(0), () -> a.getFloatValue(0), () -> a.getDouble(0), () -> a.getDoubleValue(0),
                () -> a.getBigDecimal(0), () -> a.getBigInteger(0), () -> a.getJSONObject(0), () -> a.getJSONArray(0));
    }

    @SafeVarargs
    private static String all(Supplier<Object>... calls) {
        List<String> results = new ArrayList<>();
        for (Supplier<Object> call : calls) {
            results.add(attempt(call));
        }
        return String.join(" ", results);
    }
}
