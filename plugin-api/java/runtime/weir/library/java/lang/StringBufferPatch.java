package weir.library.java.lang;

/** Adds {@code repeat}. */
final class StringBufferPatch {
    public StringBuffer repeat(int codePoint, int count) {
        return repeat(Character.toString(codePoint), count);
    }

    public StringBuffer repeat(CharSequence text, int count) {
        return ((StringBuffer) (Object) this).append(String.valueOf(text).repeat(count));
    }
}
