package weir.library;

import java.nio.charset.Charset;
import java.util.Arrays;

/**
 * Converts between strings and the six standard charsets, replacing what is malformed as the JDK does.
 *
 * <p>The JDK's decoders would make each filter that reads a body larger and slower.
 */
public final class Codec {
    private static final char REPLACEMENT = 0xfffd;
    private static final char BYTE_ORDER_MARK = 0xfeff;

    private Codec() {
    }

    /** Decodes the bytes from {@code start} to {@code end}. */
    public static char[] decode(byte[] bytes, int start, int end, Charset charset) {
        return switch (charset.name()) {
            case "UTF-8" -> decodeUtf8(bytes, start, end);
            case "ISO-8859-1" -> decodeSingleBytes(bytes, start, end, 0xff);
            case "US-ASCII" -> decodeSingleBytes(bytes, start, end, 0x7f);
            case "UTF-16BE" -> decodeUtf16(bytes, start, end, true);
            case "UTF-16LE" -> decodeUtf16(bytes, start, end, false);
            case "UTF-16" -> {
                boolean little = end - start >= 2 && unit(bytes, start, false) == BYTE_ORDER_MARK;
                boolean marked = little || end - start >= 2 && unit(bytes, start, true) == BYTE_ORDER_MARK;
                yield decodeUtf16(bytes, marked ? start + 2 : start, end, !little);
            }
            default -> throw Messages.missing("the charset " + charset.name());
        };
    }

    /** Encodes a string. */
    public static byte[] encode(String text, Charset charset) {
        return switch (charset.name()) {
            case "UTF-8" -> encodeUtf8(text);
            case "ISO-8859-1" -> encodeSingleBytes(text, 0xff);
            case "US-ASCII" -> encodeSingleBytes(text, 0x7f);
            case "UTF-16BE" -> encodeUtf16(text, true);
            case "UTF-16LE" -> encodeUtf16(text, false);
            case "UTF-16" -> encodeUtf16(text.isEmpty() ? text : BYTE_ORDER_MARK + text, true);
            default -> throw Messages.missing("the charset " + charset.name());
        };
    }

    /** Decodes the bytes from {@code start} to {@code end} as UTF-8. */
    public static char[] decodeUtf8(byte[] bytes, int start, int end) {
        var chars = new char[end - start];
        int count = 0;
        for (int at = start; at < end;) {
            int first = bytes[at++] & 0xff;
            if (first < 0x80) {
                chars[count++] = (char) first;
                continue;
            }
            int length = first < 0xc2 || first > 0xf4 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
            int codePoint = first & 0x7f >> length;
            int read = 1;
            for (; read < length && at < end && continues(first, read, bytes[at] & 0xff); read++) {
                codePoint = codePoint << 6 | bytes[at++] & 0x3f;
            }
            if (length == 1 || read < length || isSurrogate(codePoint)) {
                chars[count++] = REPLACEMENT;
            } else if (length == 4) {
                chars[count++] = Character.highSurrogate(codePoint);
                chars[count++] = Character.lowSurrogate(codePoint);
            } else {
                chars[count++] = (char) codePoint;
            }
        }
        return trim(chars, count);
    }

    /** Encodes a string as UTF-8. */
    public static byte[] encodeUtf8(String text) {
        int size = 0;
        for (int i = 0; i < text.length(); i++) {
            size += text.charAt(i) < 0x80 ? 1 : 3;
        }
        var bytes = new byte[size];
        int count = 0;
        for (int i = 0; i < text.length();) {
            int codePoint = text.codePointAt(i);
            i += Character.charCount(codePoint);
            if (codePoint < 0x80 || isSurrogate(codePoint)) {
                bytes[count++] = (byte) (codePoint < 0x80 ? codePoint : '?');
                continue;
            }
            int following = codePoint < 0x800 ? 1 : codePoint < 0x10000 ? 2 : 3;
            bytes[count++] = (byte) (0xff80 >> following | codePoint >> 6 * following);
            while (following-- > 0) {
                bytes[count++] = (byte) (0x80 | codePoint >> 6 * following & 0x3f);
            }
        }
        return trim(bytes, count);
    }

    static byte[] encodeSingleBytes(String text, int max) {
        var bytes = new byte[text.length()];
        int count = 0;
        for (int i = 0; i < text.length();) {
            int codePoint = text.codePointAt(i);
            i += Character.charCount(codePoint);
            bytes[count++] = (byte) (codePoint <= max ? codePoint : '?');
        }
        return trim(bytes, count);
    }

    /** The second byte also rules out overlong forms, and code points that are too large. */
    private static boolean continues(int first, int position, int next) {
        int min = position > 1 ? 0x80 : first == 0xe0 ? 0xa0 : first == 0xf0 ? 0x90 : 0x80;
        int max = position == 1 && first == 0xf4 ? 0x8f : 0xbf;
        return next >= min && next <= max;
    }

    private static char[] decodeSingleBytes(byte[] bytes, int start, int end, int max) {
        var chars = new char[end - start];
        for (int i = 0; i < chars.length; i++) {
            int c = bytes[start + i] & 0xff;
            chars[i] = c <= max ? (char) c : REPLACEMENT;
        }
        return chars;
    }

    private static char[] decodeUtf16(byte[] bytes, int start, int end, boolean bigEndian) {
        var chars = new char[(end - start + 1) / 2];
        int count = 0;
        for (int at = start; at < end; at += 2) {
            char c = at + 1 < end ? unit(bytes, at, bigEndian) : REPLACEMENT;
            if (Character.isHighSurrogate(c)) {
                // The JDK consumes the next unit even if it does not complete the pair.
                at += 2;
                if (at + 1 < end && Character.isLowSurrogate(unit(bytes, at, bigEndian))) {
                    chars[count++] = c;
                    chars[count++] = unit(bytes, at, bigEndian);
                    continue;
                }
            }
            chars[count++] = isSurrogate(c) ? REPLACEMENT : c;
        }
        return trim(chars, count);
    }

    private static byte[] encodeUtf16(String text, boolean bigEndian) {
        var bytes = new byte[2 * text.length()];
        int high = bigEndian ? 0 : 1;
        for (int i = 0; i < text.length(); i++) {
            boolean endsPair = i > 0 && Character.isSurrogatePair(text.charAt(i - 1), text.charAt(i));
            char c = !endsPair && isSurrogate(text.codePointAt(i)) ? REPLACEMENT : text.charAt(i);
            bytes[2 * i + high] = (byte) (c >> 8);
            bytes[2 * i + 1 - high] = (byte) c;
        }
        return bytes;
    }

    private static char unit(byte[] bytes, int at, boolean bigEndian) {
        return (char) (bigEndian ? bytes[at] << 8 | bytes[at + 1] & 0xff : bytes[at + 1] << 8 | bytes[at] & 0xff);
    }

    private static boolean isSurrogate(int codePoint) {
        return codePoint >= Character.MIN_SURROGATE && codePoint <= Character.MAX_SURROGATE;
    }

    private static char[] trim(char[] chars, int count) {
        return count == chars.length ? chars : Arrays.copyOf(chars, count);
    }

    private static byte[] trim(byte[] bytes, int count) {
        return count == bytes.length ? bytes : Arrays.copyOf(bytes, count);
    }
}
