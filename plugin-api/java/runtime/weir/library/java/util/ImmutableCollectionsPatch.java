package weir.library.java.util;

import java.util.List;

/** Declares two methods for another package. */
public final class ImmutableCollectionsPatch {
    private ImmutableCollectionsPatch() {
    }

    /** Makes a list without copying the array. */
    public static native <E> List<E> listFromTrustedArray(Object[] elements);

    /** Makes a list that may contain null, without copying the array. */
    public static native <E> List<E> listFromTrustedArrayNullsAllowed(Object[] elements);
}
