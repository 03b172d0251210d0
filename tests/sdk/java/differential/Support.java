import java.util.Arrays;
import java.util.concurrent.Callable;
import java.util.function.IntFunction;

/** What the cases use. It runs both on the JVM and in weir. */
public class Support {
    /** Always 0, but set from the input, so that no compiler can compute a case in advance. */
    static int zero;
    private static long state;

    /** For cases about enumerations. */
    enum Color { RED, GREEN, BLUE { } }

    /** For cases about the generated methods of records. */
    record Point(int x, double y, String name) { }

    record Mixed(boolean flag, byte tiny, char letter, short small, long large, float ratio, Point inner) { }

    record Empty() { }

    /** For cases about patterns. */
    sealed interface Shape { }

    record Circle(int radius) implements Shape { }

    record Pair(Shape left, Shape right) implements Shape { }

    enum Mark implements Shape { DOT, DASH { } }

    /** For cases about a class whose initializer throws. */
    static final class Broken {
        static final int VALUE = Integer.parseInt(s("x"));
    }

    static int i(int value) {
        return value + zero;
    }

    static long l(long value) {
        return value + zero;
    }

    static double d(double value) {
        return zero == 0 ? value : 1;
    }

    static float f(float value) {
        return zero == 0 ? value : 1;
    }

    static String s(String value) {
        return zero == 0 ? value : "";
    }

    static Object o(Object value) {
        return zero == 0 ? value : "";
    }

    static byte[] bytes(int... values) {
        var bytes = new byte[values.length];
        for (int i = 0; i < values.length; i++) {
            bytes[i] = (byte) values[i];
        }
        return bytes;
    }

    /** Returns pseudo-random bits. The sequence starts again with each case. */
    static long bits() {
        state = state * 6364136223846793005L + 1442695040888963407L;
        return state ^ state >>> 29;
    }

    static int below(int bound) {
        return (int) ((bits() >>> 33) % bound);
    }

    static double anyDouble() {
        return Double.longBitsToDouble(bits());
    }

    /** Returns a number between {@code -bound} and {@code bound}. */
    static double within(double bound) {
        return bits() * 0x1p-63 * bound;
    }

    static String text(String alphabet, int maxLength) {
        var text = new StringBuilder();
        for (int left = below(maxLength + 1); left > 0; left--) {
            text.append(alphabet.charAt(below(alphabet.length())));
        }
        return text.toString();
    }

    /** Returns bytes near the limits of UTF-8 and UTF-16. */
    static byte[] oddBytes() {
        var odd = bytes(0, 0x41, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc0, 0xc2, 0xd8, 0xdc, 0xe0, 0xe4, 0xed, 0xf0,
                0xf4, 0xf5, 0xfe, 0xff);
        var bytes = new byte[below(7)];
        for (int i = 0; i < bytes.length; i++) {
            bytes[i] = odd[below(odd.length)];
        }
        return bytes;
    }

    /** Condenses many outcomes into a hash. */
    static long sweep(int count, IntFunction<Object> function) {
        long hash = 0;
        for (int i = 0; i < count; i++) {
            int index = i;
            hash = hash * 1_000_003 + outcome(() -> function.apply(index)).hashCode();
        }
        return hash;
    }

    /** Lists the values, or the types of the exceptions. */
    static String each(Callable<?>... expressions) {
        var text = new StringBuilder();
        for (var expression : expressions) {
            text.append(outcome(expression)).append(" | ");
        }
        return text.toString();
    }

    /** Lists the outcomes of a function for several strings. */
    static String over(Parser parser, String... inputs) {
        var text = new StringBuilder();
        for (var input : inputs) {
            text.append(outcome(() -> parser.parse(input))).append(" | ");
        }
        return text.toString();
    }

    static Object[] all(Object... values) {
        return values;
    }

    /** Runs a case, and returns its outcome in ASCII. */
    static String run(Callable<?> expression) {
        state = zero;
        var text = new StringBuilder();
        for (char c : outcome(expression).toCharArray()) {
            if (c >= ' ' && c <= '~') {
                text.append(c);
            } else {
                text.append('<').append(Integer.toHexString(c)).append('>');
            }
        }
        return text.toString();
    }

    private static String outcome(Callable<?> expression) {
        try {
            return Arrays.deepToString(new Object[] {expression.call()});
        } catch (Throwable error) {
            return error.getClass().getName();
        }
    }

    /** A function that may throw anything. */
    interface Parser {
        Object parse(String input) throws Exception;
    }
}
