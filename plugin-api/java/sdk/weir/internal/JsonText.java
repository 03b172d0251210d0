package weir.internal;

/** The lexical rules of JSON. This is not part of the API. */
public final class JsonText {
    private static final String ESCAPES = "\"\\/bfnrt";
    private static final String ESCAPED = "\"\\/\b\f\n\r\t";
    private static final String HEX_DIGITS = "0123456789ABCDEF";

    private JsonText() {
    }

    /** Returns whether a character is white space. */
    public static boolean isSpace(int c) {
        return c == ' ' || c == '\n' || c == '\r' || c == '\t';
    }

    /** Returns the index of the first quote, backslash or control character from {@code start} on, or the length. */
    public static int endOfPlain(char[] chars, int start, char quote) {
        int length = chars.length;
        for (int at = start; at < length; at++) {
            char c = chars[at];
            if (c == quote || c == '\\' || c < ' ') {
                return at;
            }
        }
        return length;
    }

    /** Returns the index after the number that begins at {@code start}, or -1 if there is none. */
    public static int endOfNumber(String text, int start) {
        int at = has(text, start, '-') ? start + 1 : start;
        at = has(text, at, '0') ? at + 1 : endOfDigits(text, at);
        if (has(text, at, '.')) {
            at = endOfDigits(text, at + 1);
        }
        if (has(text, at, 'e') || has(text, at, 'E')) {
            at = endOfDigits(text, has(text, at + 1, '+') || has(text, at + 1, '-') ? at + 2 : at + 1);
        }
        return at;
    }

    /** Returns the character for the escape sequence whose backslash is at {@code start}, or -1 if it is invalid. */
    public static int unescape(String text, int start) {
        int end = start + escapeLength(text, start);
        if (end > text.length()) {
            return -1;
        }
        if (end == start + 2) {
            int index = ESCAPES.indexOf(text.charAt(start + 1));
            return index < 0 ? -1 : ESCAPED.charAt(index);
        }
        int value = 0;
        for (int i = start + 2; i < end; i++) {
            char c = text.charAt(i);
            int digit = HEX_DIGITS.indexOf(c >= 'a' && c <= 'f' ? c - 'a' + 'A' : c);
            if (digit < 0) {
                return -1;
            }
            value = value << 4 | digit;
        }
        return value;
    }

    /** Returns the length of the escape sequence whose backslash is at {@code start}. */
    public static int escapeLength(String text, int start) {
        return has(text, start + 1, 'u') ? 6 : 2;
    }

    /** Returns a string literal. Control characters and line separators are escaped. */
    public static String quote(String text) {
        StringBuilder out = new StringBuilder().append('"');
        for (int i = 0; i < text.length(); i++) {
            char c = text.charAt(i);
            int index = c == '/' ? -1 : ESCAPED.indexOf(c);
            if (index >= 0) {
                out.append('\\').append(ESCAPES.charAt(index));
            } else if (c < ' ' || c >= 0x7f && c < 0xa0 || c == 0x2028 || c == 0x2029) {
                out.append('\\').append('u');
                for (int shift = 12; shift >= 0; shift -= 4) {
                    out.append(HEX_DIGITS.charAt(c >> shift & 15));
                }
            } else {
                out.append(c);
            }
        }
        return out.append('"').toString();
    }

    private static int endOfDigits(String text, int start) {
        int at = start;
        while (at < text.length() && text.charAt(at) >= '0' && text.charAt(at) <= '9') {
            at++;
        }
        return at == start ? -1 : at;
    }

    private static boolean has(String text, int index, char c) {
        return index >= 0 && index < text.length() && text.charAt(index) == c;
    }
}
