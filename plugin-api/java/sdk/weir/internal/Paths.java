package weir.internal;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;

/** The payload paths that have been declared. This is not part of the API. */
public final class Paths {
    private static final List<Declaration> DECLARED = new ArrayList<>();

    /** The types of paths. */
    public enum Type {
        TEXT,
        I64,
        F64,
        BOOL,
        JSON
    }

    /** A path, and its position among all. */
    public record Declaration(String path, Type type, int index) {
    }

    private Paths() {
    }

    /** Adds a path, unless it has been declared with this type. */
    public static synchronized Declaration declare(String path, Type type) {
        for (Declaration known : DECLARED) {
            if (known.type() == type && known.path().equals(path)) {
                return known;
            }
        }
        Declaration added = new Declaration(Objects.requireNonNull(path), type, DECLARED.size());
        DECLARED.add(added);
        return added;
    }

    /** Returns the paths in the order of their indexes. */
    public static List<Declaration> declared() {
        return DECLARED;
    }
}
