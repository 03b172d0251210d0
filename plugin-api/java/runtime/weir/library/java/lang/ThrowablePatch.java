package weir.library.java.lang;

import java.io.Serializable;

/** There are no stack traces. */
final class ThrowablePatch implements Serializable {
    private static final long serialVersionUID = 1;

    public Throwable fillInStackTrace() {
        return (Throwable) (Object) this;
    }

    private void ensureStackTrace() {
    }
}
