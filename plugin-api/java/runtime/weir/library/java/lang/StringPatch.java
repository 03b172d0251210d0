package weir.library.java.lang;

import java.io.UnsupportedEncodingException;
import java.nio.charset.Charset;
import java.nio.charset.IllegalCharsetNameException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Locale;
import java.util.Objects;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import weir.library.CaseMapping;
import weir.library.Codec;

/** Corrects and completes TeaVM's strings. The JDK's class cannot be used, because TeaVM creates the constants. */
public abstract class StringPatch implements CharSequence {
    private static final String PATTERN_SYNTAX = ".$|()[{^?*+\\";

    /** See {@link String#String(char[], int, int)}. */
    public StringPatch(char[] chars, int start, int count) {
        checkRange(start, start + count, chars.length);
        initWithCharArray(chars, start, count);
    }

    /** See {@link String#String(int[], int, int)}. */
    public StringPatch(int[] codePoints, int start, int count) {
        checkRange(start, start + count, codePoints.length);
        var text = new StringBuilder(count);
        for (int i = 0; i < count; i++) {
            text.appendCodePoint(codePoints[start + i]);
        }
        takeCharArray(text.toString().toCharArray());
    }

    /** See {@link String#String(byte[])}. */
    public StringPatch(byte[] bytes) {
        this(bytes, 0, bytes.length);
    }

    /** See {@link String#String(byte[], int, int)}. */
    public StringPatch(byte[] bytes, int start, int count) {
        checkRange(start, start + count, bytes.length);
        takeCharArray(Codec.decodeUtf8(bytes, start, start + count));
    }

    /** See {@link String#String(byte[], String)}. */
    public StringPatch(byte[] bytes, String charset) throws UnsupportedEncodingException {
        this(bytes, 0, bytes.length, charset);
    }

    /** See {@link String#String(byte[], int, int, String)}. */
    public StringPatch(byte[] bytes, int start, int count, String charset) throws UnsupportedEncodingException {
        initWithBytes(bytes, start, count, charset(charset));
    }

    /** The deprecated constructor that takes the high byte of all characters, which the JDK uses for ASCII. */
    public StringPatch(byte[] bytes, int high, int start, int count) {
        checkRange(start, start + count, bytes.length);
        var chars = new char[count];
        for (int i = 0; i < count; i++) {
            chars[i] = (char) (high << 8 | bytes[start + i] & 0xff);
        }
        takeCharArray(chars);
    }

    /** See {@link String#join(CharSequence, CharSequence...)}. */
    public static String join(CharSequence delimiter, CharSequence... elements) {
        return join(delimiter, Arrays.asList(elements));
    }

    /** See {@link String#join(CharSequence, Iterable)}. */
    public static String join(CharSequence delimiter, Iterable<? extends CharSequence> elements) {
        var between = delimiter.toString();
        var before = "";
        var text = new StringBuilder();
        for (var element : elements) {
            text.append(before).append(element);
            before = between;
        }
        return text.toString();
    }

    /** See {@link String#getBytes()}. */
    public byte[] getBytes() {
        return Codec.encodeUtf8(toString());
    }

    /** See {@link String#getBytes(Charset)}. */
    public byte[] getBytes(Charset charset) {
        return Codec.encode(toString(), charset);
    }

    /** See {@link String#getBytes(String)}. */
    public byte[] getBytes(String charset) throws UnsupportedEncodingException {
        return getBytes(charset(charset));
    }

    /** See {@link String#getChars}. */
    public void getChars(int start, int end, char[] target, int targetStart) {
        checkRange(start, end, length());
        checkRange(targetStart, targetStart + end - start, target.length);
        copyCharsToArray(start, target, targetStart, end - start);
    }

    /** See {@link String#toCharArray}. TeaVM would copy one character at a time. */
    public char[] toCharArray() {
        var chars = new char[length()];
        copyCharsToArray(0, chars, 0, chars.length);
        return chars;
    }

    /** See {@link String#substring(int, int)}. */
    public String substring(int start, int end) {
        checkRange(start, end, length());
        return substringOriginal(start, end);
    }

    /** See {@link String#startsWith(String, int)}. */
    public boolean startsWith(String prefix, int start) {
        return start >= 0 && start <= length() - prefix.length() && startsWithOriginal(prefix, start);
    }

    /** See {@link String#indexOf(int, int)}. */
    public int indexOf(int codePoint, int from) {
        return Character.isValidCodePoint(codePoint) ? indexOfOriginal(codePoint, from) : -1;
    }

    /** See {@link String#indexOf(int, int, int)}. */
    public int indexOf(int codePoint, int start, int end) {
        checkRange(start, end, length());
        return substring(0, end).indexOf(codePoint, start);
    }

    /** See {@link String#indexOf(String, int)}. */
    public int indexOf(String text, int from) {
        return indexOfOriginal(text, Math.min(from, length()));
    }

    /** See {@link String#indexOf(String, int, int)}. */
    public int indexOf(String text, int start, int end) {
        checkRange(start, end, length());
        return substring(0, end).indexOf(text, start);
    }

    /** See {@link String#lastIndexOf(int, int)}. */
    public int lastIndexOf(int codePoint, int from) {
        if (!Character.isValidCodePoint(codePoint)) {
            return -1;
        }
        // TeaVM takes the position to be that of the second half of a pair.
        return lastIndexOfOriginal(codePoint, Math.min(from, length()) + Character.charCount(codePoint) - 1);
    }

    /** See {@link String#regionMatches(int, String, int, int)}. */
    public boolean regionMatches(int start, String other, int otherStart, int count) {
        return hasRegions(start, other, otherStart, count) && regionMatchesOriginal(start, other, otherStart, count);
    }

    /** See {@link String#regionMatches(boolean, int, String, int, int)}. */
    public boolean regionMatches(boolean ignoreCase, int start, String other, int otherStart, int count) {
        if (!ignoreCase) {
            return regionMatches(start, other, otherStart, count);
        }
        return hasRegions(start, other, otherStart, count)
                && CaseMapping.compare(toString(), start, other, otherStart, count) == 0;
    }

    /** See {@link String#equalsIgnoreCase}. */
    public boolean equalsIgnoreCase(String other) {
        return other != null && other.length() == length()
                && CaseMapping.compare(toString(), 0, other, 0, length()) == 0;
    }

    /** See {@link String#compareToIgnoreCase}. */
    public int compareToIgnoreCase(String other) {
        int order = CaseMapping.compare(toString(), 0, other, 0, Math.min(length(), other.length()));
        return order != 0 ? order : length() - other.length();
    }

    /** See {@link String#toLowerCase()}. */
    public String toLowerCase() {
        return CaseMapping.toLowerCase(toString());
    }

    /** See {@link String#toLowerCase(Locale)}. */
    public String toLowerCase(Locale locale) {
        CaseMapping.checkLanguage(locale);
        return toLowerCase();
    }

    /** See {@link String#toUpperCase()}. */
    public String toUpperCase() {
        return CaseMapping.toUpperCase(toString());
    }

    /** See {@link String#toUpperCase(Locale)}. */
    public String toUpperCase(Locale locale) {
        CaseMapping.checkLanguage(locale);
        return toUpperCase();
    }

    /** See {@link String#isBlank}. */
    public boolean isBlank() {
        return indexOfNonWhitespace() == length();
    }

    /** See {@link String#replace(CharSequence, CharSequence)}. */
    public String replace(CharSequence target, CharSequence replacement) {
        return replaceOriginal(target.toString(), replacement.toString());
    }

    /** See {@link String#repeat}. */
    public String repeat(int count) {
        if ((long) length() * count > Integer.MAX_VALUE) {
            throw new OutOfMemoryError("Required length exceeds implementation limit");
        }
        return repeatOriginal(count);
    }

    /** See {@link String#split(String)}. */
    public String[] split(String pattern) {
        return split(pattern, 0);
    }

    /** See {@link String#split(String, int)}. */
    public String[] split(String pattern, int limit) {
        boolean plain = pattern.length() == 1 && PATTERN_SYNTAX.indexOf(pattern.charAt(0)) < 0
                && !Character.isSurrogate(pattern.charAt(0));
        return plain ? splitAt(pattern.charAt(0), limit) : Pattern.compile(pattern).split(this, limit);
    }

    /** See {@link String#splitWithDelimiters}. */
    public String[] splitWithDelimiters(String pattern, int limit) {
        return Pattern.compile(pattern).splitWithDelimiters(this, limit);
    }

    /** Splits at a character. The compiler calls this if the pattern is a suitable constant. */
    public String[] splitAt(char separator) {
        return splitAt(separator, 0);
    }

    /** Splits at a character, with the limit of {@link #split(String, int)}. */
    public String[] splitAt(char separator, int limit) {
        int end = length();
        while (limit == 0 && end > 0 && charAt(end - 1) == separator) {
            end--;
        }
        int count = end == 0 && length() > 0 ? 0 : 1;
        for (int i = 0; i < end && count != limit; i++) {
            count += charAt(i) == separator ? 1 : 0;
        }
        var parts = new String[count];
        int start = 0;
        for (int i = 0; i < count; i++) {
            int next = i == count - 1 ? end : indexOf(separator, start);
            parts[i] = substring(start, next);
            start = next + 1;
        }
        return parts;
    }

    /** See {@link String#lines}. */
    public Stream<String> lines() {
        var lines = new ArrayList<String>();
        for (int start = 0; start < length();) {
            int end = start;
            while (end < length() && charAt(end) != '\n' && charAt(end) != '\r') {
                end++;
            }
            lines.add(substring(start, end));
            start = end + (startsWith("\r\n", end) ? 2 : 1);
        }
        return lines.stream();
    }

    @Override
    public IntStream chars() {
        return CharSequence.super.chars();
    }

    @Override
    public IntStream codePoints() {
        return CharSequence.super.codePoints();
    }

    static String valueOfCodePoint(int codePoint) {
        return new StringBuilder(2).appendCodePoint(codePoint).toString();
    }

    static void checkIndex(int index, int length) {
        if (index < 0 || index >= length) {
            throw new StringIndexOutOfBoundsException("index " + index + ", length " + length);
        }
    }

    static void checkRange(int start, int end, int length) {
        if (start < 0 || start > end || end > length) {
            throw new StringIndexOutOfBoundsException("begin " + start + ", end " + end + ", length " + length);
        }
    }

    private static Charset charset(String name) throws UnsupportedEncodingException {
        try {
            return Charset.forName(Objects.requireNonNull(name));
        } catch (IllegalCharsetNameException _) {
            throw new UnsupportedEncodingException(name);
        }
    }

    private void initWithBytes(byte[] bytes, int start, int count, Charset charset) {
        checkRange(start, start + count, bytes.length);
        takeCharArray(Codec.decode(bytes, start, start + count, charset));
    }

    private boolean hasRegions(int start, String other, int otherStart, int count) {
        return start >= 0 && otherStart >= 0 && start <= (long) length() - count
                && otherStart <= (long) other.length() - count;
    }

    private int indexOfNonWhitespace() {
        int index = 0;
        while (index < length() && Character.isWhitespace(charAt(index))) {
            index++;
        }
        return index;
    }

    private int lastIndexOfNonWhitespace() {
        return toString().stripTrailing().length();
    }

    private native void takeCharArray(char[] chars);

    private native void initWithCharArray(char[] chars, int start, int count);

    private native void copyCharsToArray(int start, char[] target, int targetStart, int count);

    private native String substringOriginal(int start, int end);

    private native boolean startsWithOriginal(String prefix, int start);

    private native int indexOfOriginal(int codePoint, int from);

    private native int indexOfOriginal(String text, int from);

    private native int lastIndexOfOriginal(int codePoint, int from);

    private native boolean regionMatchesOriginal(int start, String other, int otherStart, int count);

    private native String replaceOriginal(CharSequence target, CharSequence replacement);

    private native String repeatOriginal(int count);
}
