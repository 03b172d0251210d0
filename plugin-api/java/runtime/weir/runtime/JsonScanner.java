package weir.runtime;

import org.teavm.interop.Address;
import weir.internal.JsonIndex;

/**
 * Checks JSON in the linear memory, which needs no bounds checks, and writes a word for each token.
 *
 * <p>It takes only an object or array that all parsers read alike: no name has an escape or starts with {@code @} or
 * {@code $}, and no exponent is long. A call costs as much as several bytes, so the loop skips white space itself.
 */
final class JsonScanner {
    private static final int MAX_DEPTH = 200;
    private static final int MAX_EXPONENT_DIGITS = 4;
    private static final long ONES = 0x0101010101010101L;
    private static final long HIGH_BITS = ONES << 7;

    // The words "true", "null" and "alse".
    private static final int TRUE = 0x65757274;
    private static final int NULL = 0x6c6c756e;
    private static final int ALSE = 0x65736c61;

    // A token has its kind, its start and its end. An array or object has its parent and the token after it instead.
    private static final int START = 8;
    private static final int END = 36;

    private JsonScanner() {
    }

    static int start(long token) {
        return (int) (token >>> START) & (1 << END - START) - 1;
    }

    static int end(long token) {
        return (int) (token >>> END);
    }

    static boolean isContainer(long token) {
        return ((int) token & 0xdf) == '[';
    }

    /** May also be false because of the seven bytes after the text. */
    static boolean isAscii(int start, int length) {
        long bits = 0;
        for (int at = start; at < start + length; at += Long.BYTES) {
            bits |= Address.fromInt(at).getLong();
        }
        return (bits & HIGH_BITS) == 0;
    }

    /** Writes the tokens, and returns their number or -1. At least eight bytes of memory must follow the text. */
    static int scan(int start, int length, int tokens) {
        // A zero after the text stops every loop.
        int following = Memory.u8(start + length);
        Memory.putU8(start + length, 0);
        int count = scanTerminated(start, start + length, tokens);
        Memory.putU8(start + length, following);
        return count;
    }

    private static int scanTerminated(int start, int end, int tokens) {
        int at = start;
        int count = 0;
        int open = -1;
        int depth = 0;
        int close = 0;
        boolean isName = false;
        while (true) {
            int c = Address.fromInt(at).getByte();
            while (c <= ' ' && (c == ' ' || c == '\n' || c == '\r' || c == '\t')) {
                c = Address.fromInt(++at).getByte();
            }
            int first = at;
            int kind = c;
            if (c == '"' && open >= 0) {
                first = ++at;
                while (true) {
                    // Finds the first quote, backslash or control character of eight bytes.
                    long word = Address.fromInt(at).getLong();
                    long quotes = word ^ ONES * 2;
                    long escapes = word ^ ONES * '\\';
                    long found = (quotes - ONES * 0x21 & ~quotes | escapes - ONES & ~escapes) & HIGH_BITS;
                    if (found == 0) {
                        at += Long.BYTES;
                        continue;
                    }
                    at += Long.numberOfTrailingZeros(found) >> 3;
                    c = Address.fromInt(at).getByte();
                    if (c == '"') {
                        break;
                    }
                    at = c != '\\' || isName ? -1 : afterEscape(at);
                    if (at < 0) {
                        return -1;
                    }
                    kind = JsonIndex.ESCAPED;
                }
                long token = kind | (long) (first - start) << START | (long) (at++ - start) << END;
                Address.fromInt(tokens + (count++ << 3)).putLong(token);
                if (isName) {
                    c = Address.fromInt(at++).getByte();
                    while (c <= ' ' && (c == ' ' || c == '\n' || c == '\r' || c == '\t')) {
                        c = Address.fromInt(at++).getByte();
                    }
                    int initial = Address.fromInt(first).getByte();
                    if (c != ':' || initial == '@' || initial == '$') {
                        return -1;
                    }
                    isName = false;
                    continue;
                }
            } else if (!isName && (c == '{' || c == '[') && depth < MAX_DEPTH) {
                Address.fromInt(tokens + (count << 3)).putLong(kind | (long) (open + 1) << START);
                open = count++;
                close = c + 2;
                depth++;
                c = Address.fromInt(++at).getByte();
                while (c <= ' ' && (c == ' ' || c == '\n' || c == '\r' || c == '\t')) {
                    c = Address.fromInt(++at).getByte();
                }
                if (c != close) {
                    isName = kind == '{';
                    continue;
                }
            } else {
                at = isName || open < 0 ? -1 : c > '9' ? afterWord(at, c) : afterNumber(at);
                if (at < 0) {
                    return -1;
                }
                long token = kind | (long) (first - start) << START | (long) (at - start) << END;
                Address.fromInt(tokens + (count++ << 3)).putLong(token);
            }
            while (true) {
                c = Address.fromInt(at++).getByte();
                if (c == ',' && open >= 0) {
                    isName = close == '}';
                    break;
                } else if (c == close && open >= 0) {
                    long token = Address.fromInt(tokens + (open << 3)).getLong();
                    Address.fromInt(tokens + (open << 3)).putLong(token | (long) count << END);
                    open = (int) (token >>> START) - 1;
                    close = open < 0 ? 0 : Address.fromInt(tokens + (open << 3)).getByte() + 2;
                    depth--;
                } else if (c != ' ' && c != '\n' && c != '\r' && c != '\t') {
                    return open < 0 && at == end + 1 ? count : -1;
                }
            }
        }
    }

    private static int afterEscape(int at) {
        int c = Memory.u8(at + 1);
        if (c != 'u') {
            return "\"\\/bfnrt".indexOf(c) < 0 ? -1 : at + 2;
        }
        for (int i = 2; i < 6; i++) {
            c = Memory.u8(at + i);
            if ((c < '0' || c > '9') && ((c | ' ') < 'a' || (c | ' ') > 'f')) {
                return -1;
            }
        }
        return at + 6;
    }

    private static int afterWord(int start, int first) {
        int at = first == 'f' ? start + 1 : start;
        int word = Address.fromInt(at).getInt();
        return (first == 'f' ? word == ALSE : word == TRUE || word == NULL) ? at + Integer.BYTES : -1;
    }

    private static int afterNumber(int start) {
        int at = Address.fromInt(start).getByte() == '-' ? start + 1 : start;
        int digits = at;
        int c = Address.fromInt(at).getByte();
        boolean isZero = c == '0';
        while (c >= '0' && c <= '9') {
            c = Address.fromInt(++at).getByte();
        }
        if (at == digits || isZero && at > digits + 1) {
            return -1;
        }
        if (c == '.') {
            digits = at + 1;
            do {
                c = Address.fromInt(++at).getByte();
            } while (c >= '0' && c <= '9');
        }
        if (at != digits && (c | ' ') == 'e') {
            c = Address.fromInt(++at).getByte();
            digits = c == '+' || c == '-' ? at + 1 : at;
            at = digits - 1;
            do {
                c = Address.fromInt(++at).getByte();
            } while (c >= '0' && c <= '9' && at < digits + MAX_EXPONENT_DIGITS);
        }
        return at == digits ? -1 : at;
    }
}
