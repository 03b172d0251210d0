package weir.library.jdk.internal.access;

import java.nio.charset.Charset;
import weir.library.StandIn;

/** The shortcuts into {@code java.lang}. */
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

    public String uncheckedNewStringNoRepl(byte[] bytes, Charset charset) {
        return new String(bytes, charset);
    }

    public char uncheckedGetUTF16Char(byte[] bytes, int index) {
        return (char) (bytes[2 * index] & 0xff | bytes[2 * index + 1] << 8);
    }

    public void uncheckedPutCharUTF16(byte[] bytes, int index, int c) {
        bytes[2 * index] = (byte) c;
        bytes[2 * index + 1] = (byte) (c >> 8);
    }

    public void uncheckedInflateBytesToChars(byte[] source, int start, char[] target, int targetStart, int count) {
        for (int i = 0; i < count; i++) {
            target[targetStart + i] = (char) (source[start + i] & 0xff);
        }
    }

    /** Returns how many bytes it decoded. The caller's own loop does the rest, here all of them. */
    public int uncheckedDecodeASCII(byte[] source, int sourceStart, char[] target, int targetStart, int count) {
        return 0;
    }

    /** Returns how many characters it encoded. The caller's own loop does the rest, here all of them. */
    public int uncheckedEncodeASCII(char[] source, int sourceStart, byte[] target, int targetStart, int count) {
        return 0;
    }
}
