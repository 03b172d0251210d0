package weir.library.java.util.concurrent;

import weir.library.StandIn;

/** A task that cannot fork. {@code BigInteger} multiplies with these. */
@StandIn
abstract class RecursiveTaskPatch<V> {
    private V result;

    public final V invoke() {
        result = compute();
        return result;
    }

    public final V join() {
        return result;
    }

    protected abstract V compute();
}
