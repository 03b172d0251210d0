package weir.library.java.lang;

/** Adds the checks that TeaVM omits. */
final class IntegerPatch {
    public static String toUnsignedString(int value, int radix) {
        return Long.toString(Integer.toUnsignedLong(value), radix);
    }
}
