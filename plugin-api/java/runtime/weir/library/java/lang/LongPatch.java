package weir.library.java.lang;

/** Adds the checks that TeaVM omits. */
final class LongPatch {
    public static String toString(long value, int radix) {
        return toStringOriginal(value, validOrTen(radix));
    }

    public static String toUnsignedString(long value, int radix) {
        return toUnsignedStringOriginal(value, validOrTen(radix));
    }

    private static int validOrTen(int radix) {
        return radix < Character.MIN_RADIX || radix > Character.MAX_RADIX ? 10 : radix;
    }

    private static native String toStringOriginal(long value, int radix);

    private static native String toUnsignedStringOriginal(long value, int radix);
}
