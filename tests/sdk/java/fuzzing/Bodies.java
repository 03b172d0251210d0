package fuzzing;

import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.Random;
import weir.internal.JsonText;

/** Prints messages for {@code uploads/Rocketmq.java}, each with what the real fastjson makes of its body. */
public final class Bodies {
    /** Larger payloads are not in the batch. */
    private static final int INLINE_BYTES = 4096;

    private Bodies() {
    }

    /** The arguments are their number and the seed. */
    public static void main(String[] args) throws ReflectiveOperationException {
        Method describe = Class.forName("FastjsonCalls").getDeclaredMethod("describe", String.class);
        describe.setAccessible(true);
        Inputs inputs = new Inputs(new Random(Long.parseLong(args[1])));
        for (int left = Integer.parseInt(args[0]); left > 0;) {
            String document = inputs.document() + " ".repeat(left % 10 == 0 ? INLINE_BYTES : 0);
            byte[] body = left % 7 == 0 ? inputs.damagedBytes(document) : document.getBytes(StandardCharsets.UTF_8);
            String text = new String(body, StandardCharsets.UTF_8);
            String want = text.matches(StandIns.HUGE_EXPONENT) ? null : (String) describe.invoke(null, text);
            if (want != null && StandardCharsets.UTF_8.newEncoder().canEncode(want)) {
                String line = "{\"payload-base64\":\"" + Base64.getEncoder().encodeToString(body)
                        + "\",\"properties\":{\"do\":\"fastjson\",\"want\":" + JsonText.quote(want) + "}}\n";
                System.out.writeBytes(line.getBytes(StandardCharsets.UTF_8));
                left--;
            }
        }
        System.out.flush();
    }
}
