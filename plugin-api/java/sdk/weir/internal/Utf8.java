package weir.internal;

/** UTF-8 without java.nio, which is large and slow in a component. This is not part of the API. */
public final class Utf8 {
    private Utf8() {
    }

    /** Returns the text, or null if the bytes are not valid. */
    public static String decode(byte[] bytes) {
        char[] chars = new char[bytes.length];
        int count = 0;
        int at = 0;
        while (at < bytes.length) {
            int first = bytes[at++] & 0xff;
            if (first < 0x80) {
                chars[count++] = (char) first;
                continue;
            }
            int following = first < 0xe0 ? 1 : first < 0xf0 ? 2 : 3;
            if (first < 0xc2 || first > 0xf4 || following > bytes.length - at) {
                return null;
            }
            int point = first & 0x3f >> following;
            for (int i = 0; i < following; i++) {
                if ((bytes[at] & 0xc0) != 0x80) {
                    return null;
                }
                point = point << 6 | bytes[at++] & 0x3f;
            }
            if (length(point) != following + 1 || point > 0x10ffff || isSurrogate(point)) {
                return null;
            }
            if (following == 3) {
                chars[count++] = Character.highSurrogate(point);
                chars[count++] = Character.lowSurrogate(point);
            } else {
                chars[count++] = (char) point;
            }
        }
        return new String(chars, 0, count);
    }

    /** Returns the bytes of a text. As in the JDK, an unpaired surrogate becomes a question mark. */
    public static byte[] encode(String text) {
        int size = 0;
        for (int i = 0; i < text.length(); i += pointAt(text, i) > 0xffff ? 2 : 1) {
            size += length(pointAt(text, i));
        }
        byte[] bytes = new byte[size];
        int at = 0;
        for (int i = 0; i < text.length(); i += pointAt(text, i) > 0xffff ? 2 : 1) {
            int point = pointAt(text, i);
            int following = length(point) - 1;
            bytes[at++] = (byte) (following == 0 ? point : 0xff80 >> following | point >> 6 * following);
            while (following-- > 0) {
                bytes[at++] = (byte) (0x80 | point >> 6 * following & 0x3f);
            }
        }
        return bytes;
    }

    private static int pointAt(String text, int index) {
        int point = text.codePointAt(index);
        return isSurrogate(point) ? '?' : point;
    }

    private static boolean isSurrogate(int point) {
        return point >= 0xd800 && point <= 0xdfff;
    }

    private static int length(int point) {
        if (point < 0x800) {
            return point < 0x80 ? 1 : 2;
        }
        return point < 0x10000 ? 3 : 4;
    }
}
