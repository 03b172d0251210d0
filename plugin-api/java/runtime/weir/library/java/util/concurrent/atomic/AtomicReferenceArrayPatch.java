package weir.library.java.util.concurrent.atomic;

import weir.library.StandIn;

/** With one thread, this is a plain array. The JDK uses it for caches. */
@StandIn
final class AtomicReferenceArrayPatch<E> {
    private final Object[] elements;

    AtomicReferenceArrayPatch(int length) {
        elements = new Object[length];
    }

    @SuppressWarnings("unchecked")
    public E get(int index) {
        return (E) elements[index];
    }

    public E getOpaque(int index) {
        return get(index);
    }

    public void set(int index, E value) {
        elements[index] = value;
    }

    public E compareAndExchange(int index, E expected, E value) {
        var previous = get(index);
        if (previous == expected) {
            set(index, value);
        }
        return previous;
    }
}
