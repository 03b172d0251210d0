package weir.library;

import weir.runtime.Host;

/** The texts of exceptions. */
public final class Messages {
    private Messages() {
    }

    /** Fails the current message because the library lacks something, and returns the exception to throw. */
    public static RuntimeException missing(String what) {
        return Host.unsupported("weir's Java library lacks " + what);
    }

    /** Stands in for {@link String#format} where the JDK builds a message. It ignores flags and widths. */
    public static String format(String format, Object... arguments) {
        var text = new StringBuilder();
        int next = 0;
        for (int i = 0; i < format.length(); i++) {
            if (format.charAt(i) == '%' && next < arguments.length) {
                while (i + 1 < format.length() && format.charAt(i) < 'A') {
                    i++;
                }
                text.append(arguments[next++]);
            } else {
                text.append(format.charAt(i));
            }
        }
        return text.toString();
    }
}
