package org.slf4j;

import java.util.Arrays;
import weir.runtime.Failures;

/** Formats log lines by SLF4J's rules. */
final class Placeholders {
    private Placeholders() {
    }

    /** Replaces each {} that no backslash precedes with an argument. A final exception is appended instead. */
    static String format(String pattern, Object... arguments) {
        int count = arguments == null ? 0 : arguments.length;
        Throwable error = count > 0 && arguments[count - 1] instanceof Throwable last ? last : null;
        count -= error == null ? 0 : 1;
        String text = pattern == null ? "null" : pattern;
        StringBuilder line = new StringBuilder();
        int at = 0;
        int used = 0;
        for (int next = text.indexOf("{}"); next >= 0 && used < count; next = text.indexOf("{}", at)) {
            boolean followsBackslash = next > 0 && text.charAt(next - 1) == '\\';
            boolean isEscaped = followsBackslash && (next < 2 || text.charAt(next - 2) != '\\');
            line.append(text.substring(at, followsBackslash ? next - 1 : next));
            line.append(isEscaped ? "{}" : show(arguments[used++]));
            at = next + 2;
        }
        return withError(line.append(text.substring(at)).toString(), error);
    }

    static String withError(String text, Throwable error) {
        return error == null ? text : text + ": " + Failures.describe(error);
    }

    private static String show(Object value) {
        try {
            if (value instanceof Object[] array) {
                return Arrays.toString(array);
            }
            if (value instanceof byte[] array) {
                return Arrays.toString(array);
            }
            if (value instanceof int[] array) {
                return Arrays.toString(array);
            }
            return value instanceof long[] array ? Arrays.toString(array) : String.valueOf(value);
        } catch (RuntimeException error) {
            return "[FAILED toString()]";
        }
    }
}
