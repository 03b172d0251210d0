package weir.library.jdk.internal.util;

/** Leaves all comparing to the plain loops that follow each call. */
final class ArraysSupportPatch {
    /** Returns the complement of the number of elements that remain to be compared. */
    public static int vectorizedMismatch(Object a, long aOffset, Object b, long bOffset, int length, int scale) {
        return ~length;
    }
}
