package weir.runtime;

/** Records why the current message or request failed, and where. */
public final class Failures {
    /** The low bits of a place are its line. The others are one more than its index among the source files. */
    public static final int LINE_BITS = 16;

    private static final int MAX_CAUSES = 3;

    /** The place of the author's code that ran last, or 0. The compiler inserts the assignments. */
    private static int place;
    private static Throwable first;

    private Failures() {
    }

    /** Returns the value that {@link #place} had when an exception was created. The compiler supplies the body. */
    private static native int placeOf(Throwable error);

    static void reset() {
        place = 0;
        first = null;
    }

    static void record(Throwable error) {
        if (first == null) {
            first = error;
        }
    }

    static boolean hasFailed() {
        return first != null;
    }

    /** Describes the first failure since the last reset. */
    static String reason() {
        try {
            return describe(first);
        } catch (Throwable unprintable) {
            return first.getClass().getName();
        }
    }

    /** Returns an exception and its causes on one line, each with the place that created it. */
    public static String describe(Throwable error) {
        StringBuilder text = new StringBuilder();
        Throwable cause = error;
        for (int depth = 0; cause != null && depth <= MAX_CAUSES; depth++) {
            // The place comes first, because the host truncates long lines.
            text.append(depth == 0 ? "" : "; caused by ");
            int created = placeOf(cause);
            if (created != 0) {
                text.append(Constants.text(Constants.SOURCE_FILES, (created >>> LINE_BITS) - 1));
                text.append(':').append(created & (1 << LINE_BITS) - 1).append(": ");
            }
            text.append(cause.toString());
            cause = cause.getCause();
        }
        return text.toString();
    }
}
