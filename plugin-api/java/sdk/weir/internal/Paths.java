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
    public static final class Declaration {
        private final String path;
        private final Type type;
        private final int index;
        /** How often it has been declared, and not marked as optional. */
        private long requiredUses = 1;

        private Declaration(String path, Type type, int index) {
            this.path = path;
            this.type = type;
            this.index = index;
        }

        /** Returns the path as its author wrote it. */
        public String path() {
            return path;
        }

        /** Returns the type as which it is read. */
        public Type type() {
            return type;
        }

        /** Returns its position among all paths. */
        public int index() {
            return index;
        }

        /** Returns whether a message fails if its schema lacks the path. */
        public boolean isRequired() {
            return requiredUses > 0;
        }
    }

    private Paths() {
    }

    /** Adds a path, unless it has been declared with this type. */
    public static synchronized Declaration declare(String path, Type type) {
        for (Declaration known : DECLARED) {
            if (known.type() == type && known.path().equals(path)) {
                known.requiredUses++;
                return known;
            }
        }
        Declaration added = new Declaration(Objects.requireNonNull(path), type, DECLARED.size());
        DECLARED.add(added);
        return added;
    }

    /** Makes one use of a path optional. The path stays required if another use is. */
    public static synchronized void markOptional(Declaration path) {
        path.requiredUses--;
    }

    /** Returns the paths in the order of their indexes. */
    public static List<Declaration> declared() {
        return DECLARED;
    }
}
