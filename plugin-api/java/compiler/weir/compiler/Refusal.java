package weir.compiler;

/** A mistake of the extension's author. The message is meant for them, and has no path of this machine. */
final class Refusal extends RuntimeException {
    private static final long serialVersionUID = 1L;

    Refusal(String message) {
        super(message);
    }
}
