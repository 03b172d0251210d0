package weir;

/** Writes to {@code weir extension logs}. In a unit test, it writes to standard error. */
public final class Log {
    private Log() {
    }

    /** Logs a line at the level trace. */
    public static void trace(String text) {
        write(0, text);
    }

    /** Logs a line at the level debug. */
    public static void debug(String text) {
        write(1, text);
    }

    /** Logs a line at the level info. */
    public static void info(String text) {
        write(2, text);
    }

    /** Logs a line at the level warn. */
    public static void warn(String text) {
        write(3, text);
    }

    /** Logs a line at the level error. */
    public static void error(String text) {
        write(4, text);
    }

    /** In a component, the compiler replaces this with a call to the host. */
    private static void write(int level, String text) {
        String[] names = {"trace", "debug", "info", "warn", "error"};
        System.err.println(names[level] + ": " + text);
    }
}
