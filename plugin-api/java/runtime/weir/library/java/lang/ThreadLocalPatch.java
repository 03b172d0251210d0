package weir.library.java.lang;

import java.util.Objects;
import java.util.function.Supplier;
import weir.library.StandIn;

/** With one thread, there is one value. */
@StandIn
class ThreadLocalPatch<T> {
    private Supplier<? extends T> supplier;
    private boolean present;
    private T value;

    public static <T> ThreadLocalPatch<T> withInitial(Supplier<? extends T> supplier) {
        var local = new ThreadLocalPatch<T>();
        local.supplier = Objects.requireNonNull(supplier);
        return local;
    }

    public T get() {
        if (!present) {
            value = initialValue();
            present = true;
        }
        return value;
    }

    public void set(T newValue) {
        value = newValue;
        present = true;
    }

    public void remove() {
        value = null;
        present = false;
    }

    protected T initialValue() {
        return supplier == null ? null : supplier.get();
    }
}
