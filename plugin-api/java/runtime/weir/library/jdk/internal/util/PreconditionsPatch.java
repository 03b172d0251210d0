package weir.library.jdk.internal.util;

import java.util.List;
import java.util.function.BiFunction;
import java.util.function.Function;
import weir.library.StandIn;

/** The checks of indices, without {@code Formatter}. A factory, if there is one, chooses the type of exception. */
@StandIn
final class PreconditionsPatch {
    public static int checkIndex(int index, int length, BiFunction<String, List<Number>, RuntimeException> factory) {
        return (int) checkIndex((long) index, (long) length, factory);
    }

    public static long checkIndex(long index, long length, BiFunction<String, List<Number>, RuntimeException> factory) {
        if (index < 0 || index >= length) {
            throw failure(factory, "Index " + index, length);
        }
        return index;
    }

    public static int checkFromToIndex(
            int start, int end, int length, BiFunction<String, List<Number>, RuntimeException> factory) {
        return (int) checkFromToIndex((long) start, (long) end, (long) length, factory);
    }

    public static long checkFromToIndex(
            long start, long end, long length, BiFunction<String, List<Number>, RuntimeException> factory) {
        if (start < 0 || start > end || end > length) {
            throw failure(factory, "Range [" + start + ", " + end + ")", length);
        }
        return start;
    }

    public static int checkFromIndexSize(
            int start, int size, int length, BiFunction<String, List<Number>, RuntimeException> factory) {
        return (int) checkFromIndexSize((long) start, (long) size, (long) length, factory);
    }

    public static long checkFromIndexSize(
            long start, long size, long length, BiFunction<String, List<Number>, RuntimeException> factory) {
        if ((start | size | length) < 0 || size > length - start) {
            throw failure(factory, "Range [" + start + ", " + start + " + " + size + ")", length);
        }
        return start;
    }

    public static BiFunction<String, List<Number>, RuntimeException> outOfBoundsExceptionFormatter(
            Function<String, RuntimeException> constructor) {
        return (message, _) -> constructor.apply(message);
    }

    private static RuntimeException failure(
            BiFunction<String, List<Number>, RuntimeException> factory, String subject, long length) {
        var message = subject + " out of bounds for length " + length;
        return factory == null ? new IndexOutOfBoundsException(message) : factory.apply(message, null);
    }
}
