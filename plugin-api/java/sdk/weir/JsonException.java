package weir;

/** Text is not JSON, or a value does not have the type that was asked for. */
public final class JsonException extends IllegalArgumentException {
    private static final long serialVersionUID = 1L;

    JsonException(String message) {
        super(message);
    }
}
