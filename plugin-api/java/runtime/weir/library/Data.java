package weir.library;

/** Data of the JDK. The compiler defines each method if its class is used, so a filter contains only what it needs. */
public final class Data {
    private Data() {
    }

    /** The file {@code tzdb.dat}, with a character for each byte. */
    static final class Zones {
        static native String text();
    }

    /** The ranges of each Unicode script and block. */
    public static final class Unicode {
        /** The rows are {@code script NAME} and {@code block NAME}. */
        public static final Table TABLE = new Table(text());

        private static native String text();
    }

    /** The symbols and patterns for numbers. */
    public static final class Numbers {
        /** The rows depend on the locale. */
        public static final Table TABLE = new Table(text());

        private static native String text();
    }

    /** The names that {@code Calendar} and {@code SimpleDateFormat} use. */
    public static final class Calendars {
        /** The rows depend on the locale. */
        public static final Table TABLE = new Table(text());

        private static native String text();
    }

    /** The definition of a week, and the names that {@code java.time} uses. */
    public static final class Times {
        /** The rows depend on the locale. */
        public static final Table TABLE = new Table(text());

        private static native String text();
    }
}
