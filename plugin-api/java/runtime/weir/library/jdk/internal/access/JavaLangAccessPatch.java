package weir.library.jdk.internal.access;

import java.nio.charset.Charset;
import weir.library.StandIn;

/** The shortcuts into {@code java.lang}. JDK 25 added the prefix {@code unchecked} to several names. */
@StandIn
final class JavaLangAccessPatch {
    public <E extends Enum<E>> E[] getEnumConstantsShared(Class<E> type) {
        return type.getEnumConstants();
    }

    public String join(String prefix, String suffix, String delimiter, String[] elements, int size) {
        var text = new StringBuilder(prefix);
        for (int i = 0; i < size; i++) {
            text.append(i == 0 ? "" : delimiter).append(elements[i]);
        }
        return text.append(suffix).toString();
    }

    public String newStringNoRepl(byte[] bytes, Charset charset) {
        return new String(bytes, charset);
    }

    public String uncheckedNewStringNoRepl(byte[] bytes, Charset charset) {
        return newStringNoRepl(bytes, charset);
    }

    public char getUTF16Char(byte[] bytes, int index) {
        return (char) (bytes[2 * index] & 0xff | bytes[2 * index + 1] << 8);
    }

    public char uncheckedGetUTF16Char(byte[] bytes, int index) {
        return getUTF16Char(bytes, index);
    }

    public void putCharUTF16(byte[] bytes, int index, int c) {
        bytes[2 * index] = (byte) c;
        bytes[2 * index + 1] = (byte) (c >> 8);
    }

    public void uncheckedPutCharUTF16(byte[] bytes, int index, int c) {
        putCharUTF16(bytes, index, c);
    }

    public void inflateBytesToChars(byte[] source, int sourceStart, char[] target, int targetStart, int count) {
        for (int i = 0; i < count; i++) {
            target[targetStart + i] = (char) (source[sourceStart + i] & 0xff);
        }
    }

    public void uncheckedInflateBytesToChars(byte[] source, int start, char[] target, int targetStart, int count) {
        inflateBytesToChars(source, start, target, targetStart, count);
    }

    /** Returns how many bytes it decoded. The caller's own loop does the rest, here all of them. */
    public int decodeASCII(byte[] source, int sourceStart, char[] target, int targetStart, int count) {
        return 0;
    }

    public int uncheckedDecodeASCII(byte[] source, int sourceStart, char[] target, int targetStart, int count) {
        return 0;
    }

    /** Returns how many characters it encoded. The caller's own loop does the rest, here all of them. */
    public int encodeASCII(char[] source, int sourceStart, byte[] target, int targetStart, int count) {
        return 0;
    }

    public int uncheckedEncodeASCII(char[] source, int sourceStart, byte[] target, int targetStart, int count) {
        return 0;
    }
}
