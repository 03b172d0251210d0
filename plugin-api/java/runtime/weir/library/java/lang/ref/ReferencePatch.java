package weir.library.java.lang.ref;

/** Adds a method that {@code WeakHashMap} uses. */
abstract class ReferencePatch<T> {
    public final boolean refersTo(T object) {
        return get() == object;
    }

    public abstract T get();
}
