package weir.library.java.lang;

import java.util.Objects;

/** Adds the checks that TeaVM omits, and prints floating-point numbers with the JDK's digits. */
abstract class AbstractStringBuilderPatch {
    char[] buffer;
    private int length;

    public char charAt(int index) {
        StringPatch.checkIndex(index, length);
        return buffer[index];
    }

    public void setCharAt(int index, char c) {
        StringPatch.checkIndex(index, length);
        buffer[index] = c;
    }

    public void setLength(int newLength) {
        StringPatch.checkRange(0, newLength, Integer.MAX_VALUE);
        ensureCapacity(newLength);
        for (int i = length; i < newLength; i++) {
            buffer[i] = 0;
        }
        length = newLength;
    }

    public String substring(int start, int end) {
        StringPatch.checkRange(start, end, length);
        return new String(buffer, start, end - start);
    }

    public void getChars(int start, int end, char[] target, int targetStart) {
        StringPatch.checkRange(start, end, length);
        Objects.checkFromIndexSize(targetStart, end - start, target.length);
        System.arraycopy(buffer, start, target, targetStart, end - start);
    }

    public int indexOf(String text, int from) {
        return indexOfOriginal(text, Math.max(0, Math.min(from, length)));
    }

    public AbstractStringBuilderPatch reverse() {
        reverseOriginal();
        for (int i = 0; i + 1 < length; i++) {
            char low = buffer[i];
            if (Character.isSurrogatePair(buffer[i + 1], low)) {
                buffer[i] = buffer[i + 1];
                buffer[++i] = low;
            }
        }
        return this;
    }

    public native void ensureCapacity(int capacity);

    protected AbstractStringBuilderPatch append(char c) {
        if (length == buffer.length) {
            ensureCapacity(length + 1);
        }
        buffer[length++] = c;
        return this;
    }

    protected AbstractStringBuilderPatch append(CharSequence text) {
        return insert(length, text);
    }

    protected AbstractStringBuilderPatch appendCodePoint(int codePoint) {
        if (!Character.isValidCodePoint(codePoint)) {
            throw new IllegalArgumentException("Not a valid Unicode code point");
        }
        return appendCodePointOriginal(codePoint);
    }

    protected AbstractStringBuilderPatch insert(int index, CharSequence text) {
        return insert(index, text, 0, text == null ? "null".length() : text.length());
    }

    protected AbstractStringBuilderPatch insert(int index, CharSequence text, int start, int end) {
        return insertOriginal(index, text == null ? "null" : text, start, end);
    }

    protected AbstractStringBuilderPatch insert(int index, char[] chars, int start, int count) {
        StringPatch.checkRange(start, start + count, chars.length);
        return insertOriginal(index, chars, start, count);
    }

    protected AbstractStringBuilderPatch insert(int index, float value) {
        return insert(index, Float.toString(value));
    }

    protected AbstractStringBuilderPatch insert(int index, double value) {
        return insert(index, Double.toString(value));
    }

    protected native AbstractStringBuilderPatch insert(int index, String text);

    private void insertSpace(int start, int end) {
        StringPatch.checkRange(start, length, length);
        insertSpaceOriginal(start, end);
    }

    private native void insertSpaceOriginal(int start, int end);

    private native int indexOfOriginal(String text, int from);

    private native AbstractStringBuilderPatch reverseOriginal();

    private native AbstractStringBuilderPatch appendCodePointOriginal(int codePoint);

    private native AbstractStringBuilderPatch insertOriginal(int index, CharSequence text, int start, int end);

    private native AbstractStringBuilderPatch insertOriginal(int index, char[] chars, int start, int count);
}
