package weir.library.java.lang;

/** There are no stack traces. */
final class ThrowablePatch {
    public Throwable fillInStackTrace() {
        return (Throwable) (Object) this;
    }

    private void ensureStackTrace() {
    }
}
