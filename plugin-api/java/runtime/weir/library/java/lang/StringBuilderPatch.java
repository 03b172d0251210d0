package weir.library.java.lang;

/** Adds methods that later JDKs use themselves. */
final class StringBuilderPatch {
    public StringBuilder repeat(int codePoint, int count) {
        return repeat(Character.toString(codePoint), count);
    }

    public StringBuilder repeat(CharSequence text, int count) {
        return ((StringBuilder) (Object) this).append(String.valueOf(text).repeat(count));
    }
}
