package weir.library.java.lang;

/** Adds the order, and {@code repeat}. */
final class StringBuilderPatch implements Comparable<StringBuilder> {
    @Override
    public int compareTo(StringBuilder other) {
        return CharSequence.compare((StringBuilder) (Object) this, other);
    }

    public StringBuilder repeat(int codePoint, int count) {
        return repeat(Character.toString(codePoint), count);
    }

    public StringBuilder repeat(CharSequence text, int count) {
        return ((StringBuilder) (Object) this).append(String.valueOf(text).repeat(count));
    }
}
