package weir.library.jdk.internal.access;

import java.util.List;
import weir.library.StandIn;
import weir.library.java.util.ImmutableCollectionsPatch;

/** The shortcut with which {@code Stream.toList} makes its list. */
@StandIn
final class JavaUtilCollectionAccessPatch {
    public <E> List<E> listFromTrustedArray(Object[] elements) {
        return ImmutableCollectionsPatch.listFromTrustedArray(elements);
    }

    public <E> List<E> listFromTrustedArrayNullsAllowed(Object[] elements) {
        return ImmutableCollectionsPatch.listFromTrustedArrayNullsAllowed(elements);
    }
}
