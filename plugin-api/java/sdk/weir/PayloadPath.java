package weir;

import java.util.Optional;
import java.util.OptionalDouble;
import java.util.OptionalLong;
import weir.internal.Paths;

/**
 * A value of the payload, which weir decodes from JSON, Avro or Protobuf. Read it with {@link Message#get}.
 *
 * <p>Create it while the filter is constructed. A path has names with dots between them, such as {@code customer.tier},
 * and {@code ["…"]} for any other name. A null counts as missing. A message that has another type there fails, and does
 * not reach the filter. So does one whose schema lacks the path, unless that is {@link #optional}.
 *
 * @param <T> the type of its value
 */
public final class PayloadPath<T> {
    private final Paths.Declaration declaration;
    private boolean isOptional;

    private PayloadPath(String path, Paths.Type type) {
        declaration = Paths.declare(path, type);
    }

    /** Declares a string, which is null if it is missing. */
    public static PayloadPath<String> text(String path) {
        return new PayloadPath<>(path, Paths.Type.TEXT);
    }

    /** Declares an integer. */
    public static PayloadPath<OptionalLong> number(String path) {
        return new PayloadPath<>(path, Paths.Type.I64);
    }

    /** Declares any number. */
    public static PayloadPath<OptionalDouble> floating(String path) {
        return new PayloadPath<>(path, Paths.Type.F64);
    }

    /** Declares a boolean. */
    public static PayloadPath<Optional<Boolean>> bool(String path) {
        return new PayloadPath<>(path, Paths.Type.BOOL);
    }

    /** Declares any value, such as a list. It is JSON's null if it is missing. */
    public static PayloadPath<Json> value(String path) {
        return new PayloadPath<>(path, Paths.Type.JSON);
    }

    /** Marks this path as one that a message's schema may lack, and returns it. */
    public PayloadPath<T> optional() {
        if (!isOptional) {
            isOptional = true;
            Paths.markOptional(declaration);
        }
        return this;
    }

    Paths.Declaration declaration() {
        return declaration;
    }
}
