package weir.runtime;

/** Connects the exports to the author's class. The compiler replaces this class with one that it generates. */
final class Binding {
    private Binding() {
    }

    /** Creates the extension, passes it to the method {@code start} for its kind, and returns that method's result. */
    static native String start(String config);
}
